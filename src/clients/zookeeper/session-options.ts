/** What a session is made of, and its states. */
import type { Clock } from "../../runtime/clock.ts";
import type { Credential } from "./credentials.ts";
import type { Host } from "./hosts.ts";
import type { OpenSocket, TlsOptions } from "./socket.ts";

/**
 * - "connecting": no server has answered yet;
 * - "connected";
 * - "suspended": the connection was lost and another is being sought; the session may live on, or not;
 * - "expired": the servers have ended the session; final;
 * - "closed": ended from our side, or nobody could be reached at the start; final.
 */
export type SessionState = "connecting" | "connected" | "suspended" | "expired" | "closed";

/** With these, any connection may go on with the session. */
export interface SessionIdentity {
  readonly id: bigint;
  readonly password: Uint8Array;
}

export interface SessionOptions {
  readonly hosts: readonly Host[];
  readonly tls: TlsOptions | undefined;
  readonly openSocket: OpenSocket;
  readonly clock: Clock;
  readonly sessionTimeoutMs: number;
  readonly syncLimitMs: number;
  readonly connectWithinMs: number;
  readonly identity: SessionIdentity | undefined;
  readonly auth: readonly Credential[];
  readonly maxPacketBytes: number;
  readonly maxReplyBytes: number;
  readonly maxRequests: number;
  readonly latePingMs: number;
  readonly showPath: (path: string) => string;
}

export interface SubmitOptions {
  readonly signal?: AbortSignal | undefined;
  /** Another request follows in this turn and may go out in the same write. */
  readonly more?: boolean | undefined;
}
