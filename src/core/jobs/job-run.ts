/** One period of one job. The job's lock prevents overlap; a record that is written under the lock prevents a second run. */
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError, LockLostError, LockTimeoutError } from "../../runtime/errors.ts";
import type { Client } from "../contract/engine.ts";
import type { Marker } from "../contract/markers.ts";
import type { HeldLock } from "../locks/held-lock.ts";
import type { Hold } from "../locks/hold.ts";
import { labelled, withLabel } from "../locks/label.ts";
import type { Wanted } from "../locks/options.ts";
import type { Requests } from "../locks/requests.ts";
import { isStoreFailure, Restarts } from "../locks/restarts.ts";
import { markersOf } from "./hold-markers.ts";
import type { JobCallback, JobDone, JobResult, JobStatus } from "./job.ts";
import { JobRecords, retentionMs, runId, type RunOutcome } from "./job-records.ts";
import { type JobPeriod, maxLengthMs, periodAt, type Schedule } from "./period.ts";

const MAX_ATTEMPTS = 12;

export class JobRun {
  readonly period: JobPeriod;
  readonly #requests: Requests;
  readonly #name: string;
  readonly #schedule: Schedule;
  readonly #id: string;
  readonly #records: JobRecords;
  /** When the record that this run wrote expires. Monotonic. */
  #recordExpiresAtMs = 0;
  /** Whether the result is settled, so that a loss of the lock while it is being recorded no longer changes it. */
  #isFinal = false;
  /** From "committed" on, the record may exist or the callback may have run, so the run must not start again. */
  #phase: "unlocked" | "locked" | "committed" = "unlocked";

  constructor(requests: Requests, name: string, schedule: Schedule, atMs: number) {
    this.period = periodAt(schedule, atMs);
    this.#requests = requests;
    this.#name = name;
    this.#schedule = schedule;
    this.#id = runId(schedule, this.period);
    this.#records = new JobRecords(markersOf(requests.engine), name);
  }

  async status(): Promise<JobStatus> {
    const status = await this.#state();
    return status.status === "done" ? { ...status, outcome: await this.#records.readOutcome(this.#id) } : status;
  }

  async #state(): Promise<JobStatus> {
    const [holder] = await this.#requests.reads.holders(this.#name);
    // A run publishes its id with its lock.
    const isThisRun = holder?.value === this.#id;
    const record = isThisRun ? null : await this.#records.readRun(this.#id);
    if (record !== null) return { status: "done", ...this.#describe(record) };
    if (holder === undefined) return { status: "due", period: this.period };
    return { status: "running", ...this.#describe(holder), skipped: !isThisRun };
  }

  async attempt<T>(wanted: Wanted, retryFailed: boolean, callback: JobCallback<T>): Promise<JobResult<Awaited<T>>> {
    const { clock } = this.#requests;
    const untilMs = clock.monotonicMs() + wanted.waitMs;
    const leftMs = (): number => Math.max(0, Math.ceil(untilMs - clock.monotonicMs()));
    const restarts = new Restarts(this.#requests, wanted);
    for (let { waitMs } = wanted; ; waitMs = leftMs()) {
      try {
        return await this.#lockAndRun({ ...wanted, waitMs }, retryFailed, callback);
      } catch (error) {
        if (this.#phase === "committed") throw error;
        if (leftMs() === 0 || !restarts.allows(error, this.#phase === "locked")) throw beforeStart(error);
      }
      this.#phase = "unlocked";
      await this.#requests.interruptible(restarts.pause(wanted.signal, leftMs()), wanted.signal);
    }
  }

  async #lockAndRun<T>(wanted: Wanted, retryFailed: boolean, callback: JobCallback<T>): Promise<JobResult<Awaited<T>>> {
    const { clock, client } = this.#requests;
    const backoff = new Backoff(clock, 10, 1_000);
    for (let attempts = 1; ; attempts++) {
      const waitMs = attempts === 1 ? wanted.waitMs : 0;
      // Checked before locking, so that a late host does not hold the lock when the next period's run needs it.
      const status = await this.#requests.interruptible(this.#state(), wanted.signal);
      if (status.status === "done" || (status.status === "running" && waitMs === 0)) return status;
      let result: Promise<JobResult<Awaited<T>>> | undefined;
      try {
        this.#requests.checkOpen();
        return await this.#requests.scoped(this.#name, { ...wanted, waitMs, value: this.#id }, (lock) => {
          result = this.#run(lock as HeldLock, withLabel(client, wanted.label), retryFailed, callback);
          return result;
        });
      } catch (error) {
        if (this.#isFinal && result !== undefined) return await result;
        if (result !== undefined || !(error instanceof LockTimeoutError)) throw error;
        // A refusal does not prove that the job is running: after a split vote, every contender is refused.
        if (attempts === MAX_ATTEMPTS) throw new EngineUnavailableError(error.message, { cause: error });
      }
      if (attempts > 1) await sleep(clock, backoff.next(), wanted.signal);
    }
  }

  /** The caller holds the job's lock. */
  async clear(): Promise<JobPeriod | null> {
    if ((await this.#records.readRun(this.#id)) === null) return null;
    await this.#records.deleteRun(this.#id);
    return this.period;
  }

  async #run<T>(
    lock: HeldLock,
    client: Client,
    retryFailed: boolean,
    callback: JobCallback<T>,
  ): Promise<JobResult<Awaited<T>>> {
    const { period } = this;
    const hold = this.#requests.nesting.holding(this.#name)?.hold as Hold;
    this.#phase = "locked";
    const record = await this.#persist(lock, () => this.#records.readRun(this.#id));
    this.#isFinal = record !== null;
    if (record !== null) return { status: "done", ...this.#describe(record) };
    const nowMs = this.#requests.clock.wallMs();
    if (nowMs > (period.endMs ?? Infinity) + retentionMs(this.#schedule)) {
      throw new ConfigError(
        `the period ${period.key} ended too long ago to tell whether it ran. Use a run key to run it now.`,
      );
    }
    await this.#persist(lock, () => this.#records.writeSchedule(this.#schedule, client, nowMs));
    // A run that has lost its lock by now must leave the period to another.
    await hold.refresh(undefined);
    lock.assertHeld();
    this.#phase = "committed";
    if (!retryFailed) {
      await this.#record(lock, client);
      // The store must confirm the lock after the write: only then has every later holder seen the record.
      await this.#persist(lock, () => lock.renew());
      await hold.refresh(undefined);
      lock.assertHeld();
    }
    let value: Awaited<T>;
    try {
      value = await callback(lock, period);
    } catch (error) {
      if (!retryFailed) await this.#recordOutcome(lock, client, "failed");
      throw error;
    }
    if (retryFailed) {
      // A callback that returns after its signal aborted may have stopped early, so that is not a success.
      const ending = lock.signal.reason as LockLostError | undefined;
      if (ending !== undefined && ending.reason !== "handed-over") throw ending;
      await this.#record(lock, client);
      // A rejection would promise a retry.
      this.#isFinal = true;
    }
    await this.#recordOutcome(lock, client, "succeeded");
    return { status: "ran", period, value };
  }

  /** Makes one attempt, because only status reports depend on it. The outcome expires with the record of its run. */
  async #recordOutcome(lock: HeldLock, client: Client, outcome: RunOutcome): Promise<void> {
    if (!lock.isHeld() || lock.signal.aborted) return;
    this.#isFinal = true;
    const ttlMs = this.#recordExpiresAtMs - this.#requests.clock.monotonicMs();
    if (ttlMs > 0) await this.#records.writeOutcome(this.#id, outcome, ttlMs, client).catch(() => {});
  }

  #record(lock: HeldLock, client: Client): Promise<void> {
    const remainingMs = (this.period.endMs ?? 0) - this.#requests.clock.wallMs();
    const ttlMs = Math.max(remainingMs, maxLengthMs(this.#schedule)) + retentionMs(this.#schedule);
    this.#recordExpiresAtMs = this.#requests.clock.monotonicMs() + ttlMs;
    return this.#persist(lock, () => this.#records.writeRun(this.#id, ttlMs, client));
  }

  /** Retries through a short outage, because giving up here would drop the period or run it again. */
  async #persist<T>(lock: HeldLock, operation: () => Promise<T>): Promise<T> {
    const backoff = new Backoff(this.#requests.clock, 50, 2_000);
    for (let attempts = 1; ; attempts++) {
      try {
        return await operation();
      } catch (error) {
        if (!(error instanceof EngineUnavailableError) || attempts === MAX_ATTEMPTS) throw error;
      }
      await sleep(this.#requests.clock, backoff.next(), lock.signal);
    }
  }

  #describe({ client, sinceMs }: Marker): Omit<JobDone, "status"> {
    const { label, host, pid } = labelled(client);
    return { period: this.period, by: { label, host, pid }, sinceMs };
  }
}

/** A callback that has not started has lost no lock. Its period is still due, so the caller may retry as after any outage. */
function beforeStart(error: unknown): unknown {
  if (!(error instanceof LockLostError && isStoreFailure(error))) return error;
  return new EngineUnavailableError("the job's lock expired before the job could start", { cause: error });
}
