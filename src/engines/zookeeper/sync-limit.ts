/** How much earlier than its time-out a session may end although a server still answers its pings; asked of that server. */
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import {
  DEFAULT_SYNC_LIMIT_MS,
  ensembleSettings,
  parseConnectionString,
  toSyncLimitMs,
  type WordOptions,
  type ZooKeeper,
} from "../../clients/zookeeper/index.ts";

const ASK_WITHIN_MS = 5_000;
/** What has to be left of a session's time-out for the lease. */
const LEAST_LEASE_SHARE = 1 / 4;

export interface SyncLimit {
  readonly ms: number;
  /** The server did not report its settings, so `ms` is based on ZooKeeper's defaults. */
  readonly isAssumed?: boolean;
  /** False: the server did not answer, and another time it may say something else. */
  readonly known: boolean;
}

/** 0 for a standalone server; 12,000 ms, right for ZooKeeper's default settings, when the server does not say. */
export async function askSyncLimit(zk: ZooKeeper, options: WordOptions): Promise<SyncLimit> {
  const [host] = zk.server === undefined ? [] : parseConnectionString(zk.server).hosts;
  if (host === undefined) return { ms: DEFAULT_SYNC_LIMIT_MS, isAssumed: true, known: false };
  try {
    const settings = await ensembleSettings(host, { ...options, withinMs: Math.min(options.withinMs, ASK_WITHIN_MS) });
    const { serving, standalone, tickTimeMs, syncLimit } = settings;
    if (standalone) return { ms: 0, known: true };
    if (tickTimeMs !== undefined && syncLimit !== undefined)
      return { ms: toSyncLimitMs(tickTimeMs, syncLimit), known: true };
    return { ms: DEFAULT_SYNC_LIMIT_MS, isAssumed: true, known: serving };
  } catch {
    return { ms: DEFAULT_SYNC_LIMIT_MS, isAssumed: true, known: false }; // frozen, cut off, or stopped
  }
}

/** Throws when a session of `sessionTimeoutMs` leaves too little for the lease. `wantedMs`: what was asked for. */
export function checkSessionTimeout(sessionTimeoutMs: number, { ms, known }: SyncLimit, wantedMs: number): void {
  if (sessionTimeoutMs - ms >= sessionTimeoutMs * LEAST_LEASE_SHARE) return;
  const leastMs = Math.ceil(ms / (1 - LEAST_LEASE_SHARE));
  if (!known) {
    // The server is frozen or has no leader: that does not mean that the settings are wrong.
    throw new EngineUnavailableError(
      `the ZooKeeper server did not report its sync limit, and a session of ${sessionTimeoutMs} ms is too short for the ` +
        `default of ${ms} ms. Set syncLimitMs, or set sessionTimeoutMs to at least ${leastMs}.`,
    );
  }
  const setting = sessionTimeoutMs < wantedMs ? "the servers' maxSessionTimeout" : "sessionTimeoutMs";
  throw new ConfigError(
    `${setting} must be at least ${leastMs}; ${sessionTimeoutMs} ms is too short, because a server can keep responding ` +
      `for ${ms} ms after losing its leader (syncLimitMs)`,
  );
}
