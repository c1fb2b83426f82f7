/** The request for a lock that protects a change to the records of jobs, rather than a run. */
import type { Requests } from "../../core/locks/manager/requests.ts";
import type { ResolvedRequest } from "../../core/locks/options.ts";

/** The application cannot pass `ttlMs` for this lock, so the default is shortened to what the engine accepts. */
export function bookkeepingRequest(requests: Requests, name: string, waitMs: number): ResolvedRequest {
  const request = requests.check(name, { waitMs, minHoldMs: 0 });
  const { maxTtlMs = Infinity } = requests.engine;
  // The default grace period may not fit into the shorter lease.
  return request.ttlMs <= maxTtlMs ? request : { ...request, ttlMs: maxTtlMs, graceMs: 0 };
}
