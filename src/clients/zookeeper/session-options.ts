/** The settings and states of a session. */
import type { Clock } from "../../runtime/clock.ts";
import type { Credential } from "./credentials.ts";
import type { Host } from "./hosts.ts";
import type { SaslOptions } from "./sasl.ts";
import type { OpenSocket, TlsOptions } from "./socket.ts";

/**
 * - "connecting": no server has responded yet.
 * - "connected": requests can be sent.
 * - "suspended": the client is reconnecting, and the session may have expired.
 * - "expired": the servers have ended the session. Final.
 * - "closed": the client was closed, or failed to connect or authenticate. Final.
 */
export type SessionState = "connecting" | "connected" | "suspended" | "expired" | "closed";

/** The credentials with which any client can resume the session. */
export interface SessionIdentity {
  readonly id: bigint;
  readonly password: Uint8Array;
}

export interface SessionOptions {
  readonly hosts: readonly Host[];
  readonly tls: TlsOptions | undefined;
  /** If undefined, Node's sockets are used. */
  readonly openSocket: OpenSocket | undefined;
  readonly clock: Clock;
  readonly sessionTimeoutMs: number;
  readonly syncLimitMs: number;
  readonly connectWithinMs: number;
  readonly identity: SessionIdentity | undefined;
  readonly auth: readonly Credential[];
  readonly sasl: SaslOptions | undefined;
  readonly maxPacketBytes: number;
  readonly maxReplyBytes: number;
  readonly maxRequests: number;
  /** Sends a ping when the oldest request has waited this long. 0 disables it. */
  readonly latePingMs: number;
  readonly showPath: (path: string) => string;
}
