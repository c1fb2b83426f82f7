/** Former names of the ZooKeeper client's API. */
import type { ClientSocket, OpenSocket } from "./socket.ts";
import { DEFAULT_SYNC_LIMIT_MS, sessionTiming as currentTiming, toSyncLimitMs } from "./timing.ts";

/** @deprecated Use `ClientSocket`. */
export type Wire = ClientSocket;

/** @deprecated Use `OpenSocket`. */
export type OpenWire = OpenSocket;

/** @deprecated Use `DEFAULT_SYNC_LIMIT_MS`. */
export const DEFAULT_LEADER_LAG_MS: typeof DEFAULT_SYNC_LIMIT_MS = DEFAULT_SYNC_LIMIT_MS;

/** @deprecated Use `toSyncLimitMs`. */
export function leaderLagMs(tickTimeMs: number, syncLimit: number): number {
  return toSyncLimitMs(tickTimeMs, syncLimit);
}

/** @deprecated Use `ZooKeeper.remainingMs()`. */
export interface SessionTiming {
  readonly pingIntervalMs: number;
  readonly readTimeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly trustMs: number;
}

/** @deprecated Use `ZooKeeper.remainingMs()`. */
export function sessionTiming(sessionTimeoutMs: number, lagMs: number, hosts: number): SessionTiming {
  const { validMs, ...timeouts } = currentTiming(sessionTimeoutMs, lagMs, hosts);
  return { ...timeouts, trustMs: validMs };
}

export interface DeprecatedClientOptions {
  /** @deprecated Use `syncLimitMs`. */
  readonly leaderLagMs?: number | undefined;
  /** @deprecated Use `latePingMs`. */
  readonly nudgeMs?: number | undefined;
  /** @deprecated Use `openSocket`. */
  readonly openWire?: OpenSocket | undefined;
  /** @deprecated Use `connectTimeoutMs`. */
  readonly connectWithinMs?: number | undefined;
}
