/** The entry points of scheduled jobs: argument checks and telemetry. */
import { channel } from "node:diagnostics_channel";
import { ConfigError } from "../../runtime/errors.ts";
import { checkName, checkObject } from "../locks/options.ts";
import type { Requests } from "../locks/requests.ts";
import { markersOf } from "./hold-markers.ts";
import type { JobCallback, JobEvent, JobOptions, JobResult, JobSchedule, JobStatus } from "./job.ts";
import { JobRecords } from "./job-records.ts";
import { JobRun } from "./job-run.ts";
import { checkSchedule, DAY_MS, type JobPeriod } from "./period.ts";

const SCHEDULE_OPTIONS = ["period", "timeZone", "runKey", "at"];
const JOB_OPTIONS = [...SCHEDULE_OPTIONS, "retryFailed", "waitMs", "signal", "ttlMs", "maxHoldMs", "graceMs", "label"];

const events = channel("holdfast:job");

export async function oncePer<T>(
  requests: Requests,
  name: string,
  given: number | string | JobOptions,
  callback: JobCallback<T>,
): Promise<JobResult<Awaited<T>>> {
  const options = typeof given === "object" && given !== null ? given : { period: given };
  checkObject(options, JOB_OPTIONS);
  const { period, timeZone, runKey, at, retryFailed = false, waitMs = 0, ...lease } = options;
  if (typeof callback !== "function") throw new TypeError("oncePer takes a name, a period or options, and a callback");
  if (typeof retryFailed !== "boolean") throw new TypeError("retryFailed must be true or false");
  // A minimum hold from the manager's defaults would block the next period.
  const wanted = requests.check(name, { ...lease, waitMs, minHoldMs: 0 });
  const run = runOf(requests, name, { period, timeZone, runKey, at });
  wanted.signal?.throwIfAborted();
  let outcome: JobEvent["outcome"] = "failed";
  try {
    const result = await requests.keeper.during(run.attempt(wanted, retryFailed, callback));
    outcome = result.status === "running" && result.skipped ? "skipped" : result.status;
    return result;
  } finally {
    events.publish({ name, engine: requests.engine.traits.engine, period: run.period, outcome } satisfies JobEvent);
  }
}

export async function jobStatus(requests: Requests, name: string, schedule?: JobSchedule): Promise<JobStatus | null> {
  const run = await currentRun(requests, name, schedule);
  return run && (await requests.keeper.during(run.status()));
}

export async function clearJob(requests: Requests, name: string, schedule?: JobSchedule): Promise<JobPeriod | null> {
  const run = await currentRun(requests, name, schedule);
  if (run === null) return null;
  const wanted = requests.check(name, { waitMs: 0, minHoldMs: 0 });
  return await requests.keeper.during(requests.scoped(name, wanted, () => run.clear()));
}

async function currentRun(requests: Requests, name: string, given: JobSchedule | undefined): Promise<JobRun | null> {
  checkName(name);
  requests.checkOpen();
  if (given !== undefined && given !== null) {
    checkObject(given, JOB_OPTIONS);
    return runOf(requests, name, given);
  }
  const schedule = await requests.keeper.during(new JobRecords(markersOf(requests.engine), name).readSchedule());
  return schedule && new JobRun(requests, name, schedule, requests.clock.wallMs());
}

function runOf(requests: Requests, name: string, { period, timeZone, runKey, at }: JobSchedule): JobRun {
  const nowMs = requests.clock.wallMs();
  const atMs: unknown = at?.valueOf() ?? nowMs;
  if (typeof atMs !== "number" || !(atMs >= 0 && atMs <= nowMs + DAY_MS)) {
    throw new ConfigError("at must be a Date or milliseconds since the Unix epoch, at most one day in the future");
  }
  return new JobRun(requests, name, checkSchedule(period, timeZone, runKey), atMs);
}
