/**
 * The wait of a new client on a new server. An empty replacement looks like a new server until a client that knew its
 * predecessor has reconnected and recorded the restart.
 */
import { type Clock, sleep, systemClock } from "../../../runtime/clock.ts";

/** A holder tries to reconnect at least once a second. */
export const STARTUP_MS = 2_000;
/** A restarted master refuses all keys for two seconds, so an earlier client can record the restart only after that. */
export const CLUSTER_STARTUP_MS = 3_000;

/** A server that has recorded no loss. */
export interface NewServer {
  readonly runId: string;
  /** A lower bound. */
  readonly uptimeMs: number;
  /** For how long clients are known to have reached the server. */
  readonly reachableMs: number;
}

/** Enough for the masters of a Cluster. */
const MAX_REMEMBERED_SERVERS = 100;
/**
 * Since when this process knows young servers to have been reachable, by run id. A test suite that flushes, or gives each
 * test its own prefix or database, thus waits only once.
 */
const firstContacts = new WeakMap<Clock, Map<string, number>>();

/**
 * How long the client must still wait. Earlier clients get `startupMs` from the first contact, because a readiness probe
 * can keep a server unreachable long after its start. After `recoveryMs`, the predecessor's leases have expired anyway.
 */
export function startupWaitMs(
  { runId, uptimeMs, reachableMs }: NewServer,
  startupMs: number,
  { clock, recoveryMs }: { readonly clock: Clock; readonly recoveryMs: number },
): number {
  const nowMs = clock.monotonicMs();
  const contacts = firstContacts.get(clock) ?? new Map<string, number>();
  const reachableSinceMs = Math.min(nowMs - reachableMs, contacts.get(runId) ?? Infinity);
  const afterContactMs = Math.min(reachableSinceMs + startupMs - nowMs, recoveryMs - uptimeMs);
  if (contacts.size > MAX_REMEMBERED_SERVERS) contacts.clear();
  if (uptimeMs < recoveryMs) firstContacts.set(clock, contacts.set(runId, reachableSinceMs));
  return Math.max(0, startupMs - uptimeMs, afterContactMs);
}

/** Waits for the server and its other clients, which do not follow a test's clock. */
export async function pause(ms: number, closing: AbortSignal): Promise<void> {
  const alive = systemClock.stayAlive();
  await sleep(systemClock, ms, closing).finally(() => alive.cancel());
}
