/** The entry points of scheduled jobs: argument checks and telemetry. */
import { queueMicrotask } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { warnOnce } from "../../runtime/warning.ts";
import { READ_BYTES } from "../../core/locks/manager/backlog.ts";
import { checkName, checkObject, flag, IS_SCHEDULED, type ResolvedRequest } from "../../core/locks/options.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import { defaultStoreWaitMs, type WaitLimits, withLimits } from "../../core/locks/wait-limits.ts";
import { bookkeepingRequest } from "../records/bookkeeping-request.ts";
import { markersOf } from "../records/hold-markers.ts";
import type {
  CronJobOptions,
  CronSchedule,
  JobCallback,
  JobEvent,
  JobOptions,
  JobResult,
  JobSchedule,
  JobStatus,
  JobWarning,
} from "../job.ts";
import { isSkipped, type SchedulerRules } from "./job-attempt.ts";
import { publishAttempt } from "./job-events.ts";
import { JobRecords } from "../records/job-records.ts";
import { JobRun } from "./job-run.ts";
import { JOB_WARNINGS } from "../checks/job-warnings.ts";
import type { JobPeriod } from "../calendar/period.ts";
import { usesHostZone } from "../checks/recorded-zone.ts";
import {
  checkSchedule,
  checkUnambiguous,
  type Occurrence,
  occurrenceAt,
  windowOccurrence,
} from "../calendar/schedule.ts";
import { DAY_MS } from "../calendar/time-zone.ts";

type GivenSchedule = JobSchedule | CronSchedule;

const SCHEDULE_OPTIONS = ["period", "cron", "timeZone", "runKey", "at", "maxDelayMs"];
const LOCK_OPTIONS = ["waitMs", "storeWaitMs", "signal", "ttlMs", "maxHoldMs", "graceMs", "label"];
export const RUN_OPTIONS: readonly string[] = [...LOCK_OPTIONS, "retryFailed", "onWarning"];
export const JOB_OPTIONS: readonly string[] = [...SCHEDULE_OPTIONS, ...RUN_OPTIONS, "backfill"];

/**
 * An option for the CLI. It reports a skipped or failed period with its exit code, and it retries a store that is
 * unavailable from the start itself, because its `waitMs` can default to a whole period.
 */
export const FROM_CLI: unique symbol = Symbol("from the CLI");

/** An option for `scheduleJob`, whose value is its `SchedulerRules`. */
export const SCHEDULER: unique symbol = Symbol("scheduler");

const MAX_WARNED_JOBS = 256;
const MAX_OUTAGE_MS = 300_000;
/** A call at the end of its period still needs the time to connect. */
const MIN_OUTAGE_MS = 1_000;

const warnedJobs = new Set<string>();

export async function oncePer<T>(
  requests: Requests,
  name: string,
  given: number | string | JobOptions | CronJobOptions,
  callback: JobCallback<T>,
): Promise<JobResult<Awaited<T>>> {
  const options: JobOptions | CronJobOptions = typeof given === "object" && given !== null ? given : { period: given };
  checkObject(options, JOB_OPTIONS);
  if (typeof callback !== "function") throw new TypeError("oncePer takes a name, a period or options, and a callback");
  const resolved = checkJobRequest(requests, name, options);
  const { retryFailed = false, backfill = false, onWarning = processWarnings(name) } = options;
  const selected = occurrenceOf(requests, options);
  const occurrence = selected instanceof Promise ? await selected : selected;
  checkUnambiguous(occurrence.schedule);
  const run = new JobRun(requests, name, occurrence);
  resolved.signal?.throwIfAborted();
  requests.lifecycle.checkOpen();
  // An exception in the listener must not interrupt the run between two writes.
  const warn = (warning: JobWarning | undefined): void => warning && queueMicrotask(() => onWarning(warning));
  let outcome: JobEvent["outcome"] = "failed";
  try {
    const scheduler = (options as { readonly [SCHEDULER]?: SchedulerRules })[SCHEDULER];
    const attempt = {
      callback,
      retryFailed,
      backfill,
      warn,
      scheduler,
      usesHostZone: scheduler?.usesHostZone ?? usesHostZone(options),
      isFromCli: FROM_CLI in options,
    };
    const limits = outageLimit(options, defaultOutageMs(occurrence, requests.clock.wallMs()));
    const result = await requests.keeper.during(run.attempt(withLimits(resolved, limits), attempt));
    outcome = isSkipped(result, attempt) ? "skipped" : result.status;
    return result;
  } finally {
    publishAttempt(requests, name, occurrence, outcome, run.durationMs);
  }
}

/** Replaces the manager's `storeWaitMs`, which suits its HTTP handlers rather than a job. `waitMs` also ends the retries. */
function outageLimit({ waitMs, storeWaitMs }: JobOptions | CronJobOptions, defaultMs: number): Partial<WaitLimits> {
  if (storeWaitMs !== undefined || waitMs === 0) return {};
  return { storeWaitMs: waitMs === undefined ? defaultMs : Math.max(defaultMs, defaultStoreWaitMs(waitMs)) };
}

/** How long a job retries an unavailable store by default. No scheduler repeats its call, so giving up loses the period. */
export function defaultOutageMs({ period, lengthMs }: Occurrence, nowMs: number): number {
  const leftMs = period.endMs !== null && period.endMs > nowMs ? period.endMs - nowMs : lengthMs;
  return Math.ceil(Math.min(Math.max(leftMs, MIN_OUTAGE_MS), MAX_OUTAGE_MS));
}

/** Validates the options other than the schedule, and returns the request for the job's lock. */
export function checkJobRequest(
  requests: Requests,
  name: string,
  options: JobOptions | CronJobOptions,
): ResolvedRequest {
  flag("retryFailed", options.retryFailed);
  flag("backfill", options.backfill);
  const { onWarning, signal, ttlMs, maxHoldMs, graceMs, label, storeWaitMs, waitMs = 0 } = options;
  if (onWarning !== undefined && typeof onWarning !== "function") throw new TypeError("onWarning must be a function");
  // A minimum hold from the manager's defaults would block the next period.
  return requests.check(name, {
    signal,
    ttlMs,
    maxHoldMs,
    graceMs,
    label,
    waitMs,
    storeWaitMs,
    minHoldMs: 0,
    [IS_SCHEDULED]: true,
  });
}

/** A problem with the schedule or the clock recurs in every period, so it is reported once per job. */
export function processWarnings(name: string): (warning: JobWarning) => void {
  return ({ code, message }) => {
    if (code === JOB_WARNINGS.schedule || code === JOB_WARNINGS.clock) {
      if (warnedJobs.has(`${code} ${name}`)) return;
      if (warnedJobs.size >= MAX_WARNED_JOBS) warnedJobs.clear();
      warnedJobs.add(`${code} ${name}`);
    }
    warnOnce(code, message);
  };
}

export async function jobStatus(requests: Requests, name: string, schedule?: GivenSchedule): Promise<JobStatus | null> {
  return await requests.backlog.run(READ_BYTES, async () => {
    const run = await currentRun(requests, name, schedule);
    return run && (await requests.keeper.during(run.status()));
  });
}

export async function clearJob(requests: Requests, name: string, schedule?: GivenSchedule): Promise<JobPeriod | null> {
  const run = await currentRun(requests, name, schedule);
  if (run === null) return null;
  const resolved = bookkeepingRequest(requests, name, 0);
  const clear = async (): Promise<JobPeriod | null> =>
    await (schedule ? run : await runToRepeat(requests, name, run)).clear();
  return await requests.keeper.during(requests.scoped(resolved, clear));
}

/** After a manual run has failed, the operator means that run, unless the scheduled one has failed too. */
async function runToRepeat(requests: Requests, name: string, scheduled: JobRun): Promise<JobRun> {
  const records = new JobRecords(markersOf(requests.engine), name);
  const runKey = await records.failedRunKey(await records.readState());
  if (runKey === undefined) return scheduled;
  const status = await scheduled.status();
  if (status.status === "done" && status.outcome !== "succeeded") return scheduled;
  // The length only matters when a record is written.
  return new JobRun(requests, name, windowOccurrence({ length: DAY_MS, runKey }, requests.clock.wallMs()));
}

async function currentRun(requests: Requests, name: string, given: GivenSchedule | undefined): Promise<JobRun | null> {
  checkName(name);
  requests.lifecycle.checkOpen();
  if (given !== undefined && given !== null) {
    checkObject(given, JOB_OPTIONS);
    return new JobRun(requests, name, await occurrenceOf(requests, given));
  }
  const { schedule } = await requests.keeper.during(new JobRecords(markersOf(requests.engine), name).readState());
  return schedule && new JobRun(requests, name, await occurrenceAt(schedule, requests.clock.wallMs()));
}

/** Synchronous for a window, so that its attempt starts in the caller's turn. */
function occurrenceOf(requests: Requests, given: GivenSchedule): Occurrence | Promise<Occurrence> {
  const nowMs = requests.clock.wallMs();
  const atMs: unknown = given.at?.valueOf() ?? nowMs;
  if (typeof atMs !== "number" || !(atMs >= 0 && atMs <= nowMs + DAY_MS)) {
    throw new ConfigError("at must be a Date or milliseconds since the Unix epoch, at most one day in the future");
  }
  const schedule = checkSchedule(given, nowMs);
  if (schedule.cron === undefined) return windowOccurrence(schedule, atMs);
  // The first use loads the parser, which takes real time.
  const loading = occurrenceAt(schedule, atMs);
  requests.clock.pauseDuring?.(loading);
  return loading;
}
