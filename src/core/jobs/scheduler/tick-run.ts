/**
 * One replica's part in one tick. It polls the job until the period is used up or has ended, because the replica that
 * holds the lock may stop before it has run the job. Only `oncePer` decides whether the callback runs.
 */
import { unlessAborted } from "../../../runtime/abort.ts";
import { Backoff } from "../../../runtime/backoff.ts";
import type { Clock } from "../../../runtime/clock.ts";
import { ClosedError, LockLostError } from "../../../runtime/errors.ts";
import { isRetryable } from "../../../runtime/temporary-condition.ts";
import { pause } from "../../locks/recipes/leader.ts";
import { expressionOf, type Tick, type TickSchedule } from "../cron.ts";
import type { CronJobOptions, JobCallback, JobStatus, JobWarning, ScheduledJobs } from "../job.ts";
import type { JobHistory } from "../job-history.ts";
import type { JobRecords, JobState } from "../job-records.ts";
import { skipped, warning } from "../job-warnings.ts";
import { occurrenceAt } from "../schedule.ts";
import { canonicalZone } from "../time-zone.ts";

const FIRST_POLL_MS = 100;
const MAX_POLL_MS = 5_000;
/** Per tick and replica. A count across replicas would need a stored counter. */
const MAX_RUNS = 3;
/** A replica that stops sooner after a tick is like one that stops just before it, and does not warn. */
const OVERDUE_MS = 1_000;

/** The validated arguments of `scheduleJob`. */
export interface ScheduledJob {
  readonly locks: ScheduledJobs;
  readonly clock: Clock;
  readonly name: string;
  readonly records: JobRecords;
  readonly schedule: TickSchedule;
  readonly options: CronJobOptions;
  readonly callback: JobCallback<unknown>;
  /** Aborts with the caller's signal, and when the manager begins to close. */
  readonly stop: AbortSignal;
  readonly warn: (warning: JobWarning) => void;
  readonly fail: (error: unknown, tick: Tick) => void;
}

type Next = "poll" | "end";

/** Its methods report every error, and never reject. */
export class TickRun {
  readonly #job: ScheduledJob;
  readonly #tick: Tick;
  readonly #options: CronJobOptions;
  readonly #maxPollMs: number;
  #runs = 0;
  /** Whether `oncePer` has reported that another replica holds the lock for this tick. */
  #wasTaken = false;
  /** When the run of another period was first seen to hold the lock. Monotonic. */
  #blockedAtMs: number | undefined;
  /** The error of an attempt that may have used up the period without starting the callback. */
  #startError: unknown;

  constructor(job: ScheduledJob, tick: Tick) {
    this.#job = job;
    this.#tick = tick;
    const { options, schedule, stop, warn } = job;
    this.#options = { ...options, timeZone: schedule.timeZone, at: tick.startMs, signal: stop, onWarning: warn };
    this.#maxPollMs = Math.min((tick.endMs - tick.startMs) / 10, MAX_POLL_MS);
  }

  async run(): Promise<void> {
    const { clock, name, warn } = this.#job;
    const startMs = clock.monotonicMs();
    const ending = await this.#poll(() => this.#step());
    const isOverdue = this.#runs === 0 && !this.#wasTaken && clock.monotonicMs() - startMs >= OVERDUE_MS;
    if (ending === "stopped" && isOverdue) {
      warn(warning("skipped", name, `this replica stopped while period ${this.#tick.key} was waiting to run`));
    }
  }

  /** For a tick that precedes the start of the schedule. */
  async runIfMissed(): Promise<void> {
    await this.#poll(() => this.#catchUp());
  }

  /** Repeats `step`, also through an outage. The last call comes when the period ends. */
  async #poll(step: () => Promise<Next>): Promise<"ended" | "stopped"> {
    const { clock, stop, fail } = this.#job;
    const backoff = new Backoff(clock, FIRST_POLL_MS, this.#maxPollMs);
    while (!stop.aborted) {
      try {
        if ((await step()) === "end") return "ended";
      } catch (error) {
        if (stop.aborted && (error === stop.reason || error instanceof ClosedError)) break;
        // A manager that a framework drains rejects with `ClosedError` before it closes.
        const isTemporary = isRetryable(error) || error instanceof LockLostError || error instanceof ClosedError;
        if (!isTemporary || stop.aborted || this.#leftMs() === 0) {
          fail(error, this.#tick);
          return "ended";
        }
      }
      await this.#pause(backoff.next());
    }
    return "stopped";
  }

  async #catchUp(): Promise<Next> {
    const { name, records, schedule, stop, warn } = this.#job;
    const status = await this.#status();
    if (status?.status === "done") return "end";
    const state = await unlessAborted(records.readState(), stop);
    const history = state.history?.value;
    if (history === undefined || !follows(state, schedule)) return "end";
    // A later run means that this host's clock lags, perhaps by more than the lifetime of the tick's record.
    if (history.run.startMs >= this.#tick.endMs) return "end";
    if (!hasUnfinishedRetry(history, this.#tick)) {
      await this.run();
      return "end";
    }
    if (status?.status === "running") return this.#leftMs() > 0 ? "poll" : "end";
    // A job that crashes its process would otherwise run again after every restart.
    warn(warning("skipped", name, `period ${this.#tick.key} is not made up, because its retry has crashed`));
    return "end";
  }

  async #step(): Promise<Next> {
    const status = await this.#status();
    if (status?.status === "done" && status.outcome === "unknown" && this.#startError !== undefined) {
      this.#job.fail(this.#startError, this.#tick);
      return "end";
    }
    if (this.#leftMs() === 0) {
      this.#warnIfSkipped(status);
      return "end";
    }
    if (status?.status === "running") {
      if (status.skipped && this.#waitsForOtherPeriod()) return "poll";
      if (!status.skipped && this.#wasTaken) return (await this.#mayTakeOver()) ? "poll" : "end";
    }
    // Also for a period that cannot run here, so that every replica has the warnings and telemetry of `oncePer`.
    return await this.#attempt();
  }

  /** Rejects only if the callback has not started. */
  async #attempt(): Promise<Next> {
    const { locks, name, options, callback, fail } = this.#job;
    // The manager's default suits its HTTP handlers rather than a job.
    const limits = { waitMs: 0, storeWaitMs: options.storeWaitMs ?? this.#leftMs() };
    let progress = "not started" as "not started" | "started" | "completed";
    try {
      const result = await locks.oncePer(name, { ...this.#options, ...limits }, async (lock, period) => {
        progress = "started";
        this.#runs++;
        const value = await callback(lock, period);
        if (!lock.signal.aborted) progress = "completed";
        return value;
      });
      if (result.status !== "running" || result.skipped) return "end";
      this.#wasTaken = true;
      return "poll";
    } catch (error) {
      if (progress === "not started") {
        this.#startError = error;
        throw error;
      }
      fail(error, this.#tick);
    }
    // Completed work is not repeated because its record could not be written.
    if (!options.retryFailed || progress === "completed" || this.#runs === MAX_RUNS) return "end";
    // Longer than the polls of the other replicas, so that one of them takes over.
    await this.#pause(2 * this.#maxPollMs);
    return "poll";
  }

  /** Once the period is used up, further polls would repeat its run if the store lost the record, as in a flush. */
  async #mayTakeOver(): Promise<boolean> {
    const { options, records, schedule, stop } = this.#job;
    // After a failed start, the record may be this replica's own, which `#step` must then report.
    if (options.retryFailed || this.#startError !== undefined) return true;
    const { id } = await occurrenceAt(schedule, this.#tick.startMs);
    return (await unlessAborted(records.readRun(id), stop)) === null;
  }

  #waitsForOtherPeriod(): boolean {
    const { clock, options } = this.#job;
    this.#blockedAtMs ??= clock.monotonicMs();
    return clock.monotonicMs() - this.#blockedAtMs < (options.waitMs ?? this.#maxPollMs);
  }

  #warnIfSkipped(status: JobStatus | null): void {
    const { name, warn } = this.#job;
    if (this.#runs > 0) return;
    if (status?.status === "running" && status.skipped) warn(skipped(name, status));
    if (status?.status === "due") warn(warning("skipped", name, `period ${this.#tick.key} ended before it could run`));
  }

  #status(): Promise<JobStatus | null> {
    const { locks, name, stop } = this.#job;
    return unlessAborted(locks.jobStatus(name, this.#options), stop);
  }

  #pause(delayMs: number): Promise<void> {
    return pause(this.#job.clock, Math.min(delayMs, this.#leftMs()), this.#job.stop);
  }

  #leftMs(): number {
    return Math.max(0, this.#tick.endMs - this.#job.clock.wallMs());
  }
}

function follows({ schedule: stored }: JobState, schedule: TickSchedule): boolean {
  if (stored?.cron === undefined || expressionOf(stored) !== expressionOf(schedule)) return false;
  return canonicalZone(stored.timeZone) === canonicalZone(schedule.timeZone);
}

function hasUnfinishedRetry({ run, latest }: JobHistory, tick: Tick): boolean {
  return (
    latest?.startMs === tick.startMs && latest.wasRetried === true && run.id === latest.id && run.durationMs === null
  );
}
