/** The options of a client: defaults, limits and checks. */
import { type Clock, systemClock } from "../../runtime/clock.ts";
import type { Credential } from "./credentials.ts";
import { invalidArgument } from "./errors.ts";
import { parseConnectionString } from "./hosts.ts";
import { Chroot } from "./paths.ts";
import { DEFAULT_MAX_PACKET_BYTES, DEFAULT_MAX_REPLY_BYTES, PASSWORD_BYTES } from "./protocol.ts";
import type { SessionIdentity, SessionOptions } from "./session-options.ts";
import { openSocket, type OpenSocket, type TlsOptions } from "./socket.ts";

export interface ClientOptions {
  /**
   * How long the servers keep the session when they hear nothing from the client; 1,000 … 3,600,000 ms. They may choose less or
   * more: `sessionTimeoutMs` of the client says what applies. Default 30,000 ms.
   */
  readonly sessionTimeoutMs?: number | undefined;
  /**
   * For how long a server may go on answering after it has lost its leader: (syncLimit + 1) × tickTime, 12,000 ms with the server's
   * defaults. The leader may end the session so much earlier than that server's answers suggest. Pings, read time-out and
   * `remainingMs()` then use the time-out less this time. Default 0: right for a standalone server, and for programs that need not
   * learn of the end of their session in time.
   */
  readonly syncLimitMs?: number | undefined;
  /** `connect` rejects when no server has answered within so long. Default: `sessionTimeoutMs`. */
  readonly connectWithinMs?: number | undefined;
  /** TLS to every server. Default: none. */
  readonly tls?: TlsOptions | undefined;
  /** Credentials that are shown on each connection before anything else, for example `{ scheme: "digest", secret: "user:password" }`. */
  readonly auth?: readonly AuthOptions[] | undefined;
  /** Goes on with an existing session in place of a new one. The server closes that session's other connection. */
  readonly session?: SessionIdentity | undefined;
  /** The server's `jute.maxbuffer`: larger requests are refused here, clearly. Default 1,048,575 bytes. */
  readonly maxPacketBytes?: number | undefined;
  /** Larger replies end the connection. Default 64 MiB. */
  readonly maxReplyBytes?: number | undefined;
  /** How many requests may wait for their answer, sent or not. Default 100,000. */
  readonly maxRequests?: number | undefined;
  /**
   * A ping is sent when the oldest request has had no answer for so long: servers before 3.8.1 can keep an answer back until something
   * else arrives (ZOOKEEPER-4537). Default 75 ms; 0: never.
   */
  readonly latePingMs?: number | undefined;
  /** `connect` rejects with its reason when it aborts first. */
  readonly signal?: AbortSignal | undefined;
  /** For tests. */
  readonly clock?: Clock | undefined;
  /** For tests: opens something else in the place of a socket. */
  readonly openSocket?: OpenSocket | undefined;
}

export interface AuthOptions {
  readonly scheme: string;
  readonly secret: string | Uint8Array;
}

const DEFAULT_SESSION_TIMEOUT_MS = 30_000;
const DEFAULT_MAX_REQUESTS = 100_000;
const DEFAULT_NUDGE_MS = 75;
export const LARGEST_SYNC_LIMIT_SHARE = 0.9;

export function sessionOptions(servers: string, options: ClientOptions): { session: SessionOptions; chroot: Chroot } {
  const { hosts, chroot: prefix } = parseConnectionString(servers);
  const chroot = new Chroot(prefix);
  const sessionTimeoutMs = within(
    "sessionTimeoutMs",
    options.sessionTimeoutMs,
    DEFAULT_SESSION_TIMEOUT_MS,
    1_000,
    3_600_000,
  );
  if (options.session !== undefined && options.session.password.length !== PASSWORD_BYTES) {
    throw invalidArgument(`a session's password has ${PASSWORD_BYTES} bytes`);
  }
  const session: SessionOptions = {
    hosts,
    sessionTimeoutMs,
    syncLimitMs: within("syncLimitMs", options.syncLimitMs, 0, 0, sessionTimeoutMs * LARGEST_SYNC_LIMIT_SHARE),
    connectWithinMs: within("connectWithinMs", options.connectWithinMs, sessionTimeoutMs, 1, 3_600_000),
    tls: options.tls,
    openSocket: options.openSocket ?? openSocket,
    auth: (options.auth ?? []).map(credential),
    identity: options.session,
    maxPacketBytes: within("maxPacketBytes", options.maxPacketBytes, DEFAULT_MAX_PACKET_BYTES, 1_024, 2 ** 31 - 1),
    maxReplyBytes: within("maxReplyBytes", options.maxReplyBytes, DEFAULT_MAX_REPLY_BYTES, 1_024, 2 ** 31 - 1),
    maxRequests: within("maxRequests", options.maxRequests, DEFAULT_MAX_REQUESTS, 1, 10_000_000),
    latePingMs: within("latePingMs", options.latePingMs, DEFAULT_NUDGE_MS, 0, 60_000),
    clock: options.clock ?? systemClock,
    showPath: (path) => chroot.toClient(path),
  };
  return { session, chroot };
}

export function credential({ scheme, secret }: AuthOptions): Credential {
  if (scheme === "") throw invalidArgument("an authentication scheme must not be empty");
  return { scheme, secret: typeof secret === "string" ? Buffer.from(secret) : secret };
}

function within(name: string, value: number | undefined, fallback: number, least: number, most: number): number {
  if (value === undefined) return fallback;
  if (typeof value !== "number" || !(value >= least && value <= most)) {
    throw invalidArgument(`${name} is ${String(value)}, it must be ${least} … ${most}`);
  }
  return value;
}
