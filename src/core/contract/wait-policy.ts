/** Which failures of the store a request outlasts. The lock manager ends the retries after `storeWaitMs`. */
import { LockLostError } from "../../runtime/errors.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import type { RequestSpec } from "./engine.ts";
import { JOB_RECORD_PREFIX } from "./markers.ts";

/** How long a request that has failed may wait for its removal from the store. A healthy store takes less. */
export const CLEANUP_MS = 250;

const fullQueues = new WeakSet<object>();

/** Marks the error with which a store refuses a request for lack of room in its name's queue. */
export function markFullQueue(error: Error): void {
  fullQueues.add(error);
}

export function isFullQueue(error: unknown): error is Error {
  return fullQueues.has(error as object);
}

const endedOutages = new WeakSet<Error>();

/** Marks an error that reports an outage although the store responds again. */
export function markEndedOutage(error: Error): void {
  endedOutages.add(error);
}

export function isEndedOutage(error: Error): boolean {
  return endedOutages.has(error);
}

/** Whether an engine keeps retrying `spec` after `error`, until the request's signal aborts. */
export function outlasts(spec: RequestSpec, error: unknown): boolean {
  return spec.storeWaitMs !== undefined && isRetryable(error);
}

/** Whether a recovery pause applies. A steal overrides every holder anyway, and no user code runs under a job's record. */
export function obeysPause({ name, steal, skipsPause }: RequestSpec): boolean {
  return !steal && skipsPause !== true && !name.startsWith(JOB_RECORD_PREFIX);
}

/** The longest pause between attempts. A request must not sleep through the end of its `storeWaitMs`. */
export function maxPauseMs(usualMs: number, storeWaitMs: number = Infinity): number {
  return Math.min(usualMs, storeWaitMs / 5);
}

/** An eviction or a steal is deliberate, and ends the request. */
export function isStoreFailure(error: unknown): boolean {
  if (error instanceof LockLostError) return error.reason === "expired" || error.reason === "session";
  return isRetryable(error);
}
