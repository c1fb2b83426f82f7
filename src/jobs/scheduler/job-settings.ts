/** The validated arguments of one call of `scheduleJob`. */
import type { Requests } from "../../core/locks/manager/requests.ts";
import type { Ticks } from "../calendar/cron.ts";
import type { CronJobOptions, JobCallback, JobOptions, JobWarning, ScheduledJobs } from "../job.ts";
import type { JobRecords } from "../records/job-records.ts";
import type { JobPeriod } from "../calendar/period.ts";
import type { Schedule } from "../calendar/schedule.ts";

export interface JobSettings {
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
  readonly catchUpMs: number | undefined;
  readonly retryDelayMs: number | undefined;
  readonly callback: JobCallback<unknown>;
  /** Aborts when the manager begins to shut down, and with the caller's signal. */
  readonly stop: AbortSignal;
  readonly warn: (warning: JobWarning) => void;
  readonly fail: (error: unknown, period: JobPeriod) => void;
  /** The replica's own timer has the ticks from this time on. */
  readonly watchedFromMs: number;
}
