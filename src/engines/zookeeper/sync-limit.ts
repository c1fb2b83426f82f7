/** How much earlier than its time-out a session may end although a server still answers its pings; asked of that server. */
import type { Clock } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import {
  DEFAULT_SYNC_LIMIT_MS,
  ensembleSettings,
  parseConnectionString,
  toSyncLimitMs,
  type TlsOptions,
  type ZooKeeper,
} from "../../clients/zookeeper/index.ts";

const ASK_WITHIN_MS = 2_000;
/** What has to be left of a session's time-out for the lease. */
const LEAST_LEASE_SHARE = 1 / 4;

export interface SyncLimit {
  readonly ms: number;
  /** False: the server did not answer, and another time it may say something else. */
  readonly known: boolean;
}

/** 0 for a standalone server; 12,000 ms, right for ZooKeeper's default settings, when the server does not say. */
export async function askSyncLimit(zk: ZooKeeper, clock: Clock, tls: TlsOptions | undefined): Promise<SyncLimit> {
  const [host] = parseConnectionString(zk.server ?? "").hosts;
  if (host === undefined) return { ms: DEFAULT_SYNC_LIMIT_MS, known: false };
  try {
    const settings = await ensembleSettings(host, { tls, withinMs: ASK_WITHIN_MS, clock });
    const { serving, standalone, tickTimeMs, syncLimit } = settings;
    if (standalone) return { ms: 0, known: true };
    if (tickTimeMs !== undefined && syncLimit !== undefined)
      return { ms: toSyncLimitMs(tickTimeMs, syncLimit), known: true };
    return { ms: DEFAULT_SYNC_LIMIT_MS, known: serving };
  } catch {
    return { ms: DEFAULT_SYNC_LIMIT_MS, known: false }; // frozen, cut off, or stopped
  }
}

/** Throws when a session of `sessionTimeoutMs` leaves too little for the lease. `wantedMs`: what was asked for. */
export function checkSessionTimeout(sessionTimeoutMs: number, { ms, known }: SyncLimit, wantedMs: number): void {
  if (sessionTimeoutMs - ms >= sessionTimeoutMs * LEAST_LEASE_SHARE) return;
  const leastMs = Math.ceil(ms / (1 - LEAST_LEASE_SHARE));
  if (!known) {
    // The server is frozen or has no leader: that does not mean that the settings are wrong.
    throw new EngineUnavailableError(
      "ZooKeeper: the server did not say for how long it may answer without its leader, and sessions of " +
        `${sessionTimeoutMs} ms are too short for the ${ms} ms of its default settings; set syncLimitMs, or ` +
        `sessionTimeoutMs to at least ${leastMs}`,
    );
  }
  const what = sessionTimeoutMs < wantedMs ? "the servers limit sessions to" : "sessionTimeoutMs is";
  throw new ConfigError(
    `${what} ${sessionTimeoutMs} ms, which is too short: a server may answer for ${ms} ms without its leader ` +
      `(syncLimitMs); at least ${leastMs} ms are needed`,
  );
}
