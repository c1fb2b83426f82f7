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
import { describeJob } from "../job-summary.ts";
import { skipped, warning } from "../job-warnings.ts";
import { canonicalZone } from "../time-zone.ts";

const FIRST_POLL_MS = 100;
const MAX_POLL_MS = 5_000;
/** Per tick and replica. A count across replicas would need a stored counter. */
const MAX_RUNS = 3;

/** The validated arguments of `scheduleJob`. */
export interface ScheduledJob {
  readonly locks: ScheduledJobs;
  readonly clock: Clock;
  readonly name: string;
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

  run(): Promise<void> {
    return this.#poll(() => this.#step());
  }

  /** For a tick that precedes the start of the schedule. */
  runIfMissed(): Promise<void> {
    return this.#poll(async () => {
      if (await this.#wasMissed()) await this.run();
      return "end";
    });
  }

  /** Repeats `step`, also through an outage. The last call comes when the period ends. */
  async #poll(step: () => Promise<Next>): Promise<void> {
    const { clock, stop, fail } = this.#job;
    const backoff = new Backoff(clock, FIRST_POLL_MS, this.#maxPollMs);
    while (!stop.aborted) {
      try {
        if ((await step()) === "end") return;
      } catch (error) {
        if (stop.aborted && (error === stop.reason || error instanceof ClosedError)) return;
        // A manager that a framework drains rejects with `ClosedError` before it closes.
        const isTemporary = isRetryable(error) || error instanceof LockLostError || error instanceof ClosedError;
        if (!isTemporary || stop.aborted || this.#leftMs() === 0) return fail(error, this.#tick);
      }
      await this.#pause(backoff.next());
    }
  }

  async #wasMissed(): Promise<boolean> {
    const { locks, name, schedule, stop } = this.#job;
    const stored = await unlessAborted(describeJob(locks, name), stop);
    if (!stored?.lastRun || !("cron" in stored.schedule)) return false;
    const { cron, timeZone = "UTC" } = stored.schedule;
    if (cron !== expressionOf(schedule) || canonicalZone(timeZone) !== canonicalZone(schedule.timeZone)) return false;
    // A later run means that this host's clock lags, perhaps by more than the lifetime of the tick's record.
    return stored.lastRun.startMs < this.#tick.endMs && (await this.#status())?.status !== "done";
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
    if (status?.status === "running" && (!status.skipped || this.#waitsForOtherPeriod())) return "poll";
    // Also for a period that is done or skipped, so that every replica has the warnings and telemetry of `oncePer`.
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
      return result.status === "running" && !result.skipped ? "poll" : "end";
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
