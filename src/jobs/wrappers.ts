/**
 * Finds the manager behind an application's wrapper, which may change the names of jobs. A probe is a call of `jobStatus`
 * whose schedule carries an observer: it passes through every wrapper, and the manager answers it without I/O.
 */
import { internals } from "../core/locks/manager/internals.ts";
import { type Observed, OBSERVER, type Requests } from "../core/locks/manager/requests.ts";
import { NotSupportedError } from "../runtime/errors.ts";
import type { ScheduledJobs } from "./job.ts";

export interface FoundJob {
  readonly requests: Requests;
  /** The name in the store, to which a wrapper may have added a prefix. */
  readonly storedName: string;
}

/**
 * Follows `name` through the `jobStatus` method of any wrappers, without I/O. Rejects with `TypeError` or
 * `ClosedError`.
 */
export async function findJob(locks: ScheduledJobs, name: string): Promise<FoundJob> {
  const own = internals.ofManager(locks);
  own?.lifecycle.checkOpen();
  let found: FoundJob | undefined = own && { requests: own, storedName: name };
  const observed: Observed = { [OBSERVER]: (call) => (found = { requests: call.requests, storedName: call.name }) };
  // A manager of another version treats the argument as a schedule, so it has to be a valid one.
  if (found === undefined) await locks?.jobStatus?.(name, { period: "1d", ...observed });
  if (found !== undefined) return found;
  throw new TypeError(
    "the first argument must be a lock manager of this version of Holdfast, or a wrapper that forwards both arguments of jobStatus",
  );
}

/** Like `findJob`, for the prefix that the wrappers add to every name. Also rejects with `NotSupportedError`. */
export async function findPrefix(
  locks: ScheduledJobs,
): Promise<{ readonly requests: Requests; readonly added: string }> {
  const { requests, storedName } = await findJob(locks, "*");
  if (storedName.endsWith("*")) return { requests, added: storedName.slice(0, -1) };
  throw new NotSupportedError("listJobs allows a wrapper to add a prefix to names, but no other change");
}

/** The manager's side of a probe. Every other call goes to `jobStatus`. */
export function answeringProbes(requests: Requests, jobStatus: ScheduledJobs["jobStatus"]): ScheduledJobs["jobStatus"] {
  return async (name, schedule) => {
    const observer = (schedule as Observed | undefined)?.[OBSERVER];
    if (observer === undefined) return await jobStatus(name, schedule);
    requests.check(name, { [OBSERVER]: observer });
    return null;
  };
}
