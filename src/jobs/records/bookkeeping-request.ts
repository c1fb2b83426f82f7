/** The request for a lock that protects a change to the records of jobs, rather than a run. */
import { JOB_RECORD_PREFIX } from "../../core/contract/markers.ts";
import type { CallbackRequest } from "../../core/locks/holds/enclosure.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";

const COMMAND_LOCK = `${JOB_RECORD_PREFIX}commands`;
/** Outlasts the default lease of a command that has crashed. */
const COMMAND_WAIT_MS = 60_000;

/** Serializes the changes to the pauses, triggers and announcements of all jobs. `work` must not acquire a job's lock. */
export async function underCommandLock<T>(
  requests: Requests,
  work: () => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  const request = { ...bookkeepingRequest(requests, COMMAND_LOCK, COMMAND_WAIT_MS), signal };
  return await requests.keeper.during(requests.scoped(request, work));
}

/** The application cannot pass `ttlMs` for this lock, so the default is shortened to what the engine accepts. */
export function bookkeepingRequest(requests: Requests, name: string, waitMs: number): CallbackRequest {
  // A change to the records is completed even if the caller loses a lock meanwhile.
  const request = { ...requests.check(name, { waitMs, minHoldMs: 0 }), requires: [] };
  const { maxTtlMs = Infinity } = requests.engine;
  // The default grace period may not fit into the shorter lease.
  return request.ttlMs <= maxTtlMs ? request : { ...request, ttlMs: maxTtlMs, graceMs: 0 };
}
