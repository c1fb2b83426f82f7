/** The arithmetic of a session's time-outs. Pure. */

/** How long a server with default settings can keep responding after losing its leader: (5 + 1) × 2,000 ms. */
export const DEFAULT_SYNC_LIMIT_MS = 12_000;

export function toSyncLimitMs(tickTimeMs: number, syncLimit: number): number {
  return (syncLimit + 1) * tickTimeMs;
}

const MAX_PING_INTERVAL_MS = 10_000;
const MARGIN_SHARE = 0.01;
const MARGIN_MS = 2;

export interface SessionTiming {
  /** A ping is sent when nothing else was sent for so long. */
  readonly pingIntervalMs: number;
  /** A connection on which nothing arrives for so long is given up. */
  readonly readTimeoutMs: number;
  /** How long one server may take to accept the connection *and* to answer for the session: a frozen server accepts too. */
  readonly connectTimeoutMs: number;
  /** For how long after an answered request was sent no server can have ended the session. */
  readonly validMs: number;
}

/**
 * `sessionTimeoutMs` is what the server agreed to. An answered ping only shows that *that* server is alive: it may have lost its
 * leader `syncLimitMs` ago, and the leader may then end the session so much earlier. So only the rest of the time-out is used: a ping
 * after one third of it, the connection given up after two thirds, one third left to find another server.
 * Source of the shares: Apache ZooKeeper's Java client, which uses the whole time-out.
 */
export function sessionTiming(sessionTimeoutMs: number, syncLimitMs: number, hosts: number): SessionTiming {
  const usableMs = Math.max(sessionTimeoutMs - syncLimitMs, 1);
  return {
    pingIntervalMs: Math.min(usableMs / 3, MAX_PING_INTERVAL_MS),
    readTimeoutMs: (usableMs * 2) / 3,
    connectTimeoutMs: usableMs / hosts,
    validMs: usableMs - sessionTimeoutMs * MARGIN_SHARE - MARGIN_MS,
  };
}
