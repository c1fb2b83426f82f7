/** Derives a session's intervals and deadlines from its timeout. */

/** How long a server with default settings can keep responding after losing its leader: (5 + 1) × 2,000 ms. */
export const DEFAULT_SYNC_LIMIT_MS = 12_000;

export function toSyncLimitMs(tickTimeMs: number, syncLimit: number): number {
  return (syncLimit + 1) * tickTimeMs;
}

const MAX_PING_INTERVAL_MS = 10_000;
const MARGIN_SHARE = 0.01;
const MARGIN_MS = 2;
/** The largest share of the session timeout that the sync limit may take. */
export const MAX_SYNC_LIMIT_SHARE = 0.9;

export interface SessionTiming {
  /** A ping is sent after this much idle time. */
  readonly pingIntervalMs: number;
  /** A connection is dropped after this much time without a reply. */
  readonly readTimeoutMs: number;
  /** The upper bound for connecting to one server, including the handshake, because a frozen server still accepts. */
  readonly connectTimeoutMs: number;
  /** How long the session is guaranteed to last after an acknowledged request was sent. */
  readonly validMs: number;
}

/**
 * A server keeps answering pings for up to `syncLimitMs` after losing its leader, so only the rest of the negotiated
 * timeout is usable. As in ZooKeeper's Java client, a ping is sent after one third of it and the connection is dropped
 * after two thirds, which leaves one third to find another server.
 */
export function sessionTiming(sessionTimeoutMs: number, syncLimitMs: number, hosts: number): SessionTiming {
  const leaseMs = Math.max(sessionTimeoutMs - syncLimitMs, 1);
  // A server can negotiate a timeout below the sync limit, which must not cause a flood of pings.
  const usableMs = Math.max(leaseMs, Math.floor(sessionTimeoutMs * (1 - MAX_SYNC_LIMIT_SHARE)));
  return {
    pingIntervalMs: Math.min(usableMs / 3, MAX_PING_INTERVAL_MS),
    readTimeoutMs: (usableMs * 2) / 3,
    connectTimeoutMs: usableMs / hosts,
    validMs: leaseMs - sessionTimeoutMs * MARGIN_SHARE - MARGIN_MS,
  };
}
