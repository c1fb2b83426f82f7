/** The public types of scheduled jobs. */
import type { LockHolder } from "../../runtime/errors.ts";
import type { HeldLock } from "../locks/held-lock.ts";
import type { LeaseOptions } from "../locks/options.ts";
import type { JobPeriod } from "./period.ts";

/** Selects the period of a job. */
export interface JobSchedule {
  /** Milliseconds, or a duration such as "1m", "1d" or "1w", from 100 ms to 31 days. "1mo" is a calendar month. */
  period: number | string;
  /** The IANA time zone in which days begin, for periods of two hours or longer. Default: UTC. */
  timeZone?: string | undefined;
  /** Identifies the run instead of the clock; at most 80 characters. `period` then sets how long the key is remembered. */
  runKey?: string | undefined;
  /** The time at which the run was due, as a `Date` or in milliseconds since the Unix epoch. Default: now. */
  at?: Date | number | undefined;
}

export interface JobOptions extends JobSchedule, Omit<LeaseOptions, "minHoldMs"> {
  /** If true, only a successful run uses up its period. Default: false, so a run that starts uses it up (at most once). */
  retryFailed?: boolean | undefined;
  /** How long to wait for a run in progress, in milliseconds. Default: 0. */
  waitMs?: number | undefined;
  /** Cancels the attempt until the job's lock is acquired. */
  signal?: AbortSignal | undefined;
}

export interface JobRan<T> {
  readonly status: "ran";
  readonly period: JobPeriod;
  /** The callback's result. */
  readonly value: T;
}

/** The period is used up. Without `retryFailed`, the run that used it may have failed. */
export interface JobDone {
  readonly status: "done";
  readonly period: JobPeriod;
  readonly by: LockHolder;
  /** When the run was recorded, in milliseconds since the Unix epoch. */
  readonly sinceMs: number;
  /** How the run ended; "unknown" after a crash or an aborted `lock.signal`. Only `jobStatus` reports it. */
  readonly outcome?: "succeeded" | "failed" | "unknown";
}

/** Another caller holds the job's lock. */
export interface JobRunning {
  readonly status: "running";
  readonly period: JobPeriod;
  readonly by: LockHolder;
  /** When the lock was granted, in milliseconds since the Unix epoch. */
  readonly sinceMs: number;
  /** True if the holder is not running this period, which is therefore skipped unless a later attempt falls within it. */
  readonly skipped: boolean;
}

/** The period has not run, and the job's lock is free. */
export interface JobDue {
  readonly status: "due";
  readonly period: JobPeriod;
}

export type JobResult<T> = JobRan<T> | JobDone | JobRunning;
export type JobStatus = JobDue | JobDone | JobRunning;
export type JobCallback<T> = (lock: HeldLock, period: JobPeriod) => T;

/** Published on the diagnostics channel `holdfast:job` at the end of every `oncePer` call. */
export interface JobEvent {
  readonly name: string;
  readonly engine: string;
  readonly period: JobPeriod;
  /** The result's status; "skipped" if its `skipped` is true; "failed" if the call rejected. */
  readonly outcome: "ran" | "done" | "running" | "skipped" | "failed";
}

/** The methods of `LockManager` for jobs that a scheduler starts on several hosts. */
export interface ScheduledJobs {
  /**
   * Runs `callback` under the lock `name`, unless the current period is used up or another run is in progress. The period comes
   * from this host's clock. Rejects like `request`.
   * @param period The length of the period, or options that include it.
   * @example
   * const result = await locks.oncePer("report", { period: "1d", timeZone: "Europe/Berlin" }, async () => "sent");
   * console.log(result.status); // "ran", "done" or "running"
   */
  oncePer<T>(
    name: string,
    period: number | string | JobOptions,
    callback: JobCallback<T>,
  ): Promise<JobResult<Awaited<T>>>;
  /**
   * Reports whether the current period has run. `schedule` defaults to that of the job's latest run; the result is null if the
   * store has no record of one.
   * @example
   * console.log((await locks.jobStatus("report"))?.status);
   */
  jobStatus(name: string, schedule?: JobSchedule): Promise<JobStatus | null>;
  /**
   * Deletes the record of the current period, so that the next attempt runs. Resolves to that period, or to null if it had no
   * record. Rejects with `LockTimeoutError` while a run is in progress. `schedule` is as for `jobStatus`.
   * @example
   * await locks.clearJob("report");
   */
  clearJob(name: string, schedule?: JobSchedule): Promise<JobPeriod | null>;
}
