/** One call of `scheduleJob`, as its start, its ticks and its triggers share it. */
import type { Requests } from "../../core/locks/manager/requests.ts";
import type { Ticks } from "../calendar/cron.ts";
import type { CronJobOptions, JobCallback, JobOptions, JobWarning, ScheduledJobs } from "../job.ts";
import type { JobRecords } from "../records/job-records.ts";
import type { DeadRun } from "../checks/lost-work.ts";
import type { JobPeriod } from "../calendar/period.ts";
import type { Schedule } from "../calendar/schedule.ts";

export interface ScheduledJob {
  readonly locks: ScheduledJobs;
  readonly requests: Requests;
  readonly name: string;
  /** The name in the store, to which a wrapper may have added a prefix. */
  readonly storedName: string;
  readonly records: JobRecords;
  readonly schedule: Schedule;
  readonly usesHostZone: boolean;
  readonly ticks: Ticks;
  readonly options: JobOptions | CronJobOptions;
  readonly catchUpMs: number;
  readonly retryDelayMs: number | undefined;
  readonly callback: JobCallback<unknown>;
  /** Aborts when the manager begins to shut down. */
  readonly shutdown: AbortSignal;
  /** Aborts with `shutdown`, and with the caller's signal. */
  readonly stop: AbortSignal;
  readonly warn: (warning: JobWarning) => void;
  readonly fail: (error: unknown, period: JobPeriod) => void;
  /** This replica reports each tick from this time on when it comes, so its runs look only for earlier ones. */
  watchedFromMs: number;
  /** The last tick that was skipped here, and when the run that blocked it was granted the lock. */
  lastSkipped?: { readonly endMs: number; readonly blockedSinceMs: number | undefined };
  /** The token of the last run that this replica made or has reported. */
  knownToken?: string;
}

export function reportDeadRun(job: ScheduledJob, { token, error, period }: DeadRun): void {
  if (token !== job.knownToken) job.fail(error, period);
  job.knownToken = token;
}
