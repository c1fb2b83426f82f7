/** Adds the methods for scheduled jobs to a lock manager. The entry point chooses, so that a bundle can omit them. */
import { internals } from "../../core/locks/manager/internals.ts";
import type { EngineLockManager } from "../../core/locks/lock-manager.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import { NotSupportedError } from "../../runtime/errors.ts";
import type { ScheduledJobs } from "../job.ts";
import { answeringProbes } from "../wrappers.ts";
import { clearJob, jobStatus, oncePer } from "./scheduled-jobs.ts";

export function withJobs(manager: EngineLockManager): EngineLockManager & ScheduledJobs {
  const requests = internals.ofManager(manager) as Requests;
  requests.hasJobs = true;
  const methods: ScheduledJobs = {
    oncePer: (name, period, callback) => oncePer(requests, name, period, callback),
    jobStatus: answeringProbes(requests, (name, schedule) => jobStatus(requests, name, schedule)),
    clearJob: (name, schedule) => clearJob(requests, name, schedule),
  };
  return Object.assign(manager, methods);
}

/** The methods reject, but functions such as `listJobs` can still use the manager. */
export function withoutJobs(manager: EngineLockManager): EngineLockManager & ScheduledJobs {
  const requests = internals.ofManager(manager) as Requests;
  const reject = (): Promise<never> => Promise.reject(noJobsError());
  return Object.assign(manager, { oncePer: reject, jobStatus: answeringProbes(requests, reject), clearJob: reject });
}

export function noJobsError(): NotSupportedError {
  return new NotSupportedError("scheduled jobs require connectWithJobs() instead of connect() from holdfast/slim");
}
