/** How long a call waits, and for what. Resolved once from `waitMs` and `storeWaitMs`. */

/** The default for a call that does not wait, and for a release. With the call's own work, that is under five seconds. */
export const SHORT_STORE_WAIT_MS = 4_000;
/** The shortest `storeWaitMs`, and the shortest interval between probes. */
export const MIN_STORE_WAIT_MS = 250;
/** A healthy store can take this long to respond, so a shorter silence is no evidence of an outage. */
export const MAX_RESPONSE_MS = 1_000;
/** An outage of a minute, and the time that a client needs to notice its end and to reconnect. */
const OUTAGE_MS = 90_000;
/** The least time that is allowed for a store to recover. */
const MIN_RECOVERY_MS = 30_000;

export interface WaitLimits {
  /** How long the call waits for the lock. 0 allows one attempt, which only `storeWaitMs` limits. */
  readonly waitMs: number;
  /** How long the store may be unavailable without interruption. */
  readonly storeWaitMs: number;
  /** Whether the pause after a loss of locks is exempt from `storeWaitMs`. That pause always ends. */
  readonly outlastsRecovery: boolean;
  /** How long the caller waits for the store to confirm the release. */
  readonly releaseWaitMs: number;
}

/**
 * The default `storeWaitMs` of a call that waits for up to `waitMs`. A store that may have lost locks in an outage grants
 * nothing until they have expired, so the call also outlasts `recoveryMs`, the length of such a lease.
 */
export function defaultStoreWaitMs(waitMs: number, recoveryMs: number = 0): number {
  if (waitMs === 0) return SHORT_STORE_WAIT_MS;
  const usualMs = OUTAGE_MS + Math.max(MIN_RECOVERY_MS, recoveryMs);
  return waitMs === Infinity ? usualMs : Math.max(usualMs, waitMs);
}

/** A copy of `request` for one step of a call, in which some of its limits differ. */
export function withLimits<Request extends { readonly limits: WaitLimits }>(
  request: Request,
  changes: Partial<WaitLimits>,
): Request {
  return { ...request, limits: { ...request.limits, ...changes } };
}
