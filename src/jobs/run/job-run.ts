/**
 * One period of one job. The job's lock prevents overlap; a record that is written under the lock prevents a second
 * run.
 */
import { unlessAborted } from "../../runtime/abort.ts";
import type { Alarm } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { ConfigError, EngineUnavailableError, LockLostError, LockTimeoutError } from "../../runtime/errors.ts";
import type { Client } from "../../core/contract/engine.ts";
import type { Marker } from "../../core/contract/markers.ts";
import { isStoreFailure } from "../../core/contract/wait-policy.ts";
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import { closedInstead, type Hold } from "../../core/locks/holds/hold.ts";
import { labelled } from "../../core/locks/codec.ts";
import type { ResolvedRequest } from "../../core/locks/options.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import { Restarts } from "../../core/locks/manager/restarts.ts";
import { SHORT_STORE_WAIT_MS, withLimits } from "../../core/locks/wait-limits.ts";
import { outcomeOfClaim } from "../records/claim-outcome.ts";
import { markersOf } from "../records/hold-markers.ts";
import type { JobDone, JobFailed, JobPaused, JobResult, JobRunning, JobStatus } from "../job.ts";
import {
  checkSchedule,
  checkUnrun,
  isManual,
  isSkipped,
  type JobAttempt,
  reportLostWork,
  type Selection,
} from "./job-attempt.ts";
import { errorOf } from "../records/job-error.ts";
import { exitCodeOf } from "../records/job-history.ts";
import { JobRecords, type JobState, mayHaveExpired } from "../records/job-records.ts";
import * as warnings from "../checks/job-warnings.ts";
import type { JobPeriod } from "../calendar/period.ts";
import { checkHostZone } from "../checks/recorded-zone.ts";
import { retry, type RetryPolicy } from "./retry.ts";
import { keepHistory, type LockedRun, RunRecorder } from "./run-recorder.ts";
import type { Occurrence } from "../calendar/schedule.ts";

const MAX_ATTEMPTS = 12;
/** A short or elapsed `waitMs` must not make a healthy store look unavailable. */
const MIN_READ_MS = 1_000;

/**
 * - `unlocked`: reading the job's status, or requesting its lock.
 * - `preparing`: holding the lock. A failure leaves the period due, so the call may start again.
 * - `claiming`: the claim may exist, but the callback has not started.
 * - `running`: the callback has started, so the call must not start again.
 * - `settled`: the result stands, even if the lock is lost while the end is recorded.
 * - `abandoned`: the call has rejected after `storeWaitMs`, and only the release remains.
 */
type State = "unlocked" | "preparing" | "claiming" | "running" | "settled" | "abandoned";

const TRANSITIONS: Readonly<Record<State, readonly State[]>> = {
  unlocked: ["preparing"],
  preparing: ["unlocked", "claiming", "running", "settled", "abandoned"],
  claiming: ["unlocked", "running"],
  running: ["settled"],
  settled: [],
  abandoned: [],
};

/** The result of a call that has no period to run. */
type NotRun = JobDone | JobPaused | JobRunning;
type Ending<T> = { readonly durationMs: number } & ({ readonly value: Awaited<T> } | { readonly error: unknown });

export class JobRun {
  readonly period: JobPeriod;
  /** How long the callback ran. */
  durationMs: number | undefined;
  readonly #requests: Requests;
  readonly #name: string;
  readonly #occurrence: Occurrence;
  readonly #id: string;
  readonly #records: JobRecords;
  readonly #selection: Selection;
  #state: State = "unlocked";
  /** Settles the call when `storeWaitMs` ends, while the cleanup continues. */
  readonly #early = Promise.withResolvers<JobResult<unknown>>();
  #earlyAlarm: Alarm | undefined;
  #lock: HeldLock | undefined;
  #hasRead = false;

  constructor(requests: Requests, name: string, occurrence: Occurrence) {
    this.period = occurrence.period;
    this.#requests = requests;
    this.#name = name;
    this.#occurrence = occurrence;
    this.#id = occurrence.id;
    const markers = markersOf(requests.engine, () => confirmsHeld(this.#lock));
    this.#records = new JobRecords(markers, name);
    this.#selection = { requests, records: this.#records, name, occurrence, calledAtMs: requests.clock.wallMs() };
  }

  async status(): Promise<JobStatus> {
    const status = await this.#readStatus();
    if (status.status !== "done") return status;
    const record = await this.#records.findRun(this.#occurrence);
    return { ...status, outcome: await this.#records.readOutcome(record?.id ?? this.#id) };
  }

  async #readStatus(): Promise<JobStatus> {
    const [holder] = await this.#requests.reads.holders(this.#name);
    // A run publishes its id with its lock.
    const isThisRun = holder?.value === this.#id;
    const record = isThisRun ? null : await this.#records.findRun(this.#occurrence);
    if (record !== null) return { status: "done", ...this.#describe(record.marker) };
    if (holder === undefined) return { status: "due", period: this.period };
    return { status: "running", ...this.#describe(holder), skipped: !isThisRun };
  }

  async attempt<T>(resolved: ResolvedRequest, attempt: JobAttempt<T>): Promise<JobResult<Awaited<T>>> {
    const complete = this.#requests.keeper.during(this.#outlastOutages(resolved, attempt));
    const result = await Promise.race([complete, this.#early.promise as typeof complete]).finally(() =>
      this.#earlyAlarm?.cancel(),
    );
    return result.status === "done" || result.status === "running"
      ? await this.#explain(result, resolved, attempt)
      : result;
  }

  /** Completes the result of a call that did not run, and warns of its causes unless the job is paused. */
  async #explain<T>(
    found: JobDone | JobRunning,
    resolved: ResolvedRequest,
    attempt: JobAttempt<T>,
  ): Promise<NotRun | JobFailed> {
    const { scheduler, isFromCli, warn } = attempt;
    const limited = withLimits(resolved, { waitMs: 0, storeWaitMs: resolved.limits.releaseWaitMs });
    const read = <Result>(operation: () => Promise<Result>): Promise<Result> =>
      this.#requests.lifecycle.interruptible(this.#requests.withStore(limited, operation), resolved.signal);
    const isOnSchedule = !isManual(this.#occurrence, attempt);
    // The result stands even if this read fails.
    const state = isOnSchedule ? await read(() => this.#records.readState()).catch(() => null) : null;
    // Without the outcome, "done" could hide a failure, so this read must succeed.
    const result = found.status === "done" && !scheduler ? await read(() => this.#withOutcome(found, state)) : found;
    const causes = isOnSchedule ? await checkUnrun(this.#selection, attempt, state, result) : [];
    if (!scheduler && !isFromCli) {
      if (isSkipped(result, attempt)) causes.unshift(warnings.skipped(this.#name, result));
      if (result.status === "failed") causes.unshift(warnings.failedBefore(this.#name, result));
    }
    const isBlocked = result.status === "running" && result.skipped;
    const needsPause = isOnSchedule && state !== null && (isBlocked || causes.length > 0);
    const pause = needsPause ? await read(() => this.#records.readPause()).catch(() => null) : null;
    if (pause !== null) return isBlocked ? { status: "paused", ...this.#describe(pause) } : result;
    for (const cause of causes) warn(cause);
    return result;
  }

  async #withOutcome(done: JobDone, state: JobState | null): Promise<JobDone | JobFailed | JobRunning> {
    const history = state === null ? (await this.#records.history.read())?.value : state.history?.value;
    let outcome = await outcomeOfClaim(this.#records, this.#id, history);
    if (outcome === "unknown") {
      // The run may have started, or ended, between the reads.
      const id = await this.#records.claimantOf(this.#occurrence);
      const [holder] = await this.#requests.reads.holders(this.#name);
      if (holder?.value === id) return { status: "running", ...this.#describe(holder), skipped: false };
      outcome = await outcomeOfClaim(this.#records, id, (await this.#records.history.read())?.value);
    }
    return outcome === "succeeded" ? done : { ...done, status: "failed", outcome };
  }

  async #outlastOutages<T>(resolved: ResolvedRequest, attempt: JobAttempt<T>): Promise<JobResult<Awaited<T>>> {
    const { clock, lifecycle } = this.#requests;
    const { signal, client } = resolved;
    const { storeWaitMs } = resolved.limits;
    const untilMs = clock.monotonicMs() + (resolved.limits.waitMs > 0 ? resolved.limits.waitMs : storeWaitMs);
    const leftMs = (): number => Math.max(0, Math.ceil(untilMs - clock.monotonicMs()));
    const restarts = new Restarts(this.#requests, resolved.limits);
    const mayWait = (): boolean => leftMs() > 0 && !signal?.aborted && !lifecycle.closing.aborted;
    let claimError: unknown;
    // A restart waits for the lock even without `waitMs`, because the store may still have this run's earlier hold.
    for (let { waitMs } = resolved.limits; ; waitMs = leftMs()) {
      try {
        const result = await this.#lockAndRun(withLimits(resolved, { waitMs }), attempt, mayWait);
        if (claimError === undefined || result.status !== "done" || !isClient(result.by, client)) return result;
        break;
      } catch (error) {
        if (["running", "settled", "abandoned"].includes(this.#state)) throw error;
        if (this.#state === "claiming") claimError = error;
        const mayRestart = leftMs() > 0 && restarts.allows(error, this.#state !== "unlocked");
        if (!mayRestart) throw claimError ?? beforeStart(error);
      }
      this.#enter("unlocked");
      await restarts.pause(signal, leftMs());
    }
    // The interrupted write took effect. A later holder may have missed it and run the job, so this call must not.
    throw claimError;
  }

  /** Reads the status before the lock, within the caller's limits. */
  async #readInTime(resolved: ResolvedRequest, untilMs: number, isFromCli: boolean): Promise<JobStatus> {
    const limited = isFromCli && !this.#hasRead ? withLimits(resolved, { storeWaitMs: SHORT_STORE_WAIT_MS }) : resolved;
    const readUntilMs = Math.max(untilMs, this.#requests.clock.monotonicMs() + MIN_READ_MS);
    const status = await this.#requests.withStore(limited, () => this.#readStatus(), readUntilMs);
    this.#hasRead = true;
    return status;
  }

  async #lockAndRun<T>(
    resolved: ResolvedRequest,
    attempt: JobAttempt<T>,
    mayWait: () => boolean,
  ): Promise<JobResult<Awaited<T>>> {
    const { clock } = this.#requests;
    const backoff = new Backoff(clock, 10, 1_000);
    const untilMs = resolved.limits.waitMs === 0 ? Infinity : clock.monotonicMs() + resolved.limits.waitMs;
    for (let attempts = 1; ; attempts++) {
      const waitMs = attempts === 1 ? resolved.limits.waitMs : 0;
      // Checked before locking, so that a late host does not hold the lock when the next period's run needs it.
      const reading = this.#readInTime(resolved, untilMs, attempt.isFromCli);
      const status = await this.#requests.lifecycle.interruptible(reading, resolved.signal);
      if (status.status === "done" || (status.status === "running" && waitMs === 0)) return status;
      let result: Promise<JobResult<Awaited<T>>> | undefined;
      try {
        this.#requests.lifecycle.checkOpen();
        const requestedAtMs = clock.wallMs();
        return await this.#requests.scoped({ ...withLimits(resolved, { waitMs }), value: this.#id }, (lock) => {
          result = this.#run(
            this.#lockedRun(lock as HeldLock, resolved, { warn: attempt.warn, mayWait, requestedAtMs }),
            resolved,
            attempt,
          );
          return result;
        });
      } catch (error) {
        if (this.#state === "settled" && result !== undefined) return await result;
        if (result !== undefined || !(error instanceof LockTimeoutError)) throw error;
        // A refusal does not prove that the job is running: after a split vote, every contender is refused.
        if (attempts === MAX_ATTEMPTS) throw new EngineUnavailableError(error.message, { cause: error });
      }
      if (attempts > 1) await sleep(clock, backoff.next(), resolved.signal);
    }
  }

  /** The caller holds the job's lock. */
  async clear(): Promise<JobPeriod | null> {
    const record = await this.#records.findRun(this.#occurrence);
    if (record === null) return null;
    await this.#records.deleteRun(record.id);
    return this.period;
  }

  #lockedRun(
    lock: HeldLock,
    { client }: ResolvedRequest,
    { warn, requestedAtMs, mayWait }: Pick<LockedRun & RetryPolicy, "warn" | "requestedAtMs" | "mayWait">,
  ): LockedRun {
    const requests = this.#requests;
    const hold = requests.nesting.holding(this.#name)?.hold as Hold;
    const policy = { engine: requests.engine, lockSignal: lock.signal, mayWait, minMs: hold.lease().ttlMs };
    const job = { requests, records: this.#records, name: this.#name, occurrence: this.#occurrence };
    return { ...job, lock, hold, client, requestedAtMs, policy, warn };
  }

  async #run<T>(run: LockedRun, resolved: ResolvedRequest, attempt: JobAttempt<T>): Promise<JobResult<Awaited<T>>> {
    this.#enter("preparing");
    this.#lock = run.lock;
    const recorder = await this.#prepareInTime(run, resolved, attempt);
    if (!(recorder instanceof RunRecorder)) {
      this.#enter("settled");
      return recorder;
    }
    const ending = await recorder.watchingForShutdown(async () => {
      // A run that has lost its lock by now must leave the period to another.
      await checkHeld(run);
      if (!attempt.retryFailed) await this.#claimFirst(run, recorder);
      return await this.#call(run, attempt);
    });
    const finished = this.#finish(run, recorder, ending, resolved, attempt);
    this.#requests.lifecycle.finishBeforeClose(finished);
    return await finished;
  }

  async #claimFirst(run: LockedRun, recorder: RunRecorder): Promise<void> {
    this.#enter("claiming");
    await recorder.claim();
    // The store must confirm the lock after the write: only then has every later holder seen the claim.
    await retry(run.policy, () => run.lock.renew());
    await checkHeld(run);
  }

  async #call<T>({ lock }: LockedRun, { callback, scheduler, isFromCli, warn }: JobAttempt<T>): Promise<Ending<T>> {
    const { clock } = this.#requests;
    // The call settles only when its callback does, which may be never.
    const onAbort = (): void => {
      const loss = lock.signal.reason as LockLostError;
      if (loss.reason === "max-hold") warn(warnings.failed(this.#name, warnings.describePeriod(this.period), loss));
    };
    if (!scheduler && !isFromCli) lock.signal.addEventListener("abort", onAbort);
    this.#enter("running");
    const startMs = clock.monotonicMs();
    const stopwatch = (): number => (this.durationMs = Math.round(clock.monotonicMs() - startMs));
    try {
      const value = await callback(lock, this.period);
      return { value, durationMs: stopwatch() };
    } catch (error) {
      return { error, durationMs: stopwatch() };
    } finally {
      lock.signal.removeEventListener("abort", onAbort);
    }
  }

  async #finish<T>(
    { lock, hold }: LockedRun,
    recorder: RunRecorder,
    ending: Ending<T>,
    resolved: ResolvedRequest,
    { retryFailed }: JobAttempt<T>,
  ): Promise<JobResult<Awaited<T>>> {
    const { durationMs } = ending;
    if (lock.isHeld() && !lock.signal.aborted && ("error" in ending || !retryFailed)) this.#enter("settled");
    if ("error" in ending) {
      const { error } = ending;
      this.#limitCleanup(resolved, hold, () => this.#early.reject(error));
      const end = { outcome: "failed", durationMs, exitCode: exitCodeOf(error), error: errorOf(error) } as const;
      await recorder.recordEnd(end, this.#state === "settled");
      throw error;
    }
    // A callback that returns after its signal aborted may have stopped early, so that is not a success.
    const abort = lock.signal.reason as LockLostError | undefined;
    const isInterrupted = abort !== undefined && abort.reason !== "handed-over";
    if (retryFailed && !isInterrupted) {
      // A caller that had its result might close the manager before this write, and the job would run again.
      await recorder.claim();
      // A rejection would promise a retry.
      this.#enter("settled");
    }
    const result = { status: "ran", period: this.period, value: ending.value } as const;
    const isRejected = retryFailed && isInterrupted;
    this.#limitCleanup(resolved, hold, () => (isRejected ? this.#early.reject(abort) : this.#early.resolve(result)));
    const outcome = isInterrupted ? "unknown" : "succeeded";
    const error = isInterrupted ? errorOf(abort) : undefined;
    await recorder.recordEnd(
      { outcome, durationMs, exitCode: exitCodeOf(ending.value), error },
      this.#state === "settled",
    );
    if (isRejected) throw abort;
    return result;
  }

  /** The history and the release share one `storeWaitMs`. A lost lock has only its release, and rejects the call. */
  #limitCleanup({ limits: { releaseWaitMs } }: ResolvedRequest, hold: Hold, settle: () => void): void {
    if (releaseWaitMs === Infinity || !(hold.isHeld() || hold.wasReleasedByCaller)) return;
    const { clock, keeper } = this.#requests;
    this.#earlyAlarm = keeper.alarms.set(clock.monotonicMs() + hold.beginCleanup(), settle);
  }

  async #prepareInTime<T>(
    run: LockedRun,
    resolved: ResolvedRequest,
    attempt: JobAttempt<T>,
  ): Promise<NotRun | RunRecorder> {
    const { obstacle } = resolved;
    const ms = resolved.limits.storeWaitMs;
    const prepare = (signal: AbortSignal): Promise<NotRun | RunRecorder> => {
      // The caller must not wait a second time, for the release.
      signal.addEventListener("abort", () => {
        this.#enter("abandoned");
        this.#early.reject(signal.reason);
      });
      const policy = { ...run.policy, storeWait: { ms, signal, obstacle } };
      return unlessAborted(this.#prepare(run, policy, attempt), signal);
    };
    return await this.#requests.inTime({ ...resolved, signal: undefined }, prepare, Infinity);
  }

  /** The steps under the lock that leave the period due if they fail. */
  async #prepare<T>(run: LockedRun, policy: RetryPolicy, attempt: JobAttempt<T>): Promise<NotRun | RunRecorder> {
    const { backfill, retryFailed, scheduler, warn } = attempt;
    const { clock } = this.#requests;
    const readPause = async (): Promise<Marker | null> =>
      isManual(this.#occurrence, attempt) ? null : await this.#records.readPause();
    const [state, pause] = await retry(policy, () => Promise.all([this.#records.readState(), readPause()]));
    const record = await retry(policy, () => this.#records.findRun(this.#occurrence, state));
    if (record !== null) return { status: "done", ...this.#describe(record.marker) };
    if (pause !== null) {
      await keepHistory(run, state, policy);
      return { status: "paused", ...this.#describe(pause) };
    }
    if (attempt.usesHostZone)
      await checkHostZone(this.#name, this.#occurrence.schedule, state.schedule, clock.wallMs());
    if (mayHaveExpired(this.#occurrence, clock.wallMs())) {
      if (!backfill) throw tooOld(this.period);
      warn(warnings.uncheckedBackfill(this.#name, this.#occurrence));
    }
    const history = state.history?.value;
    if (scheduler !== undefined && !(await retry(policy, () => scheduler.mayRun(history)))) {
      return {
        status: "running",
        ...this.#describe({ client: run.client, sinceMs: run.requestedAtMs }),
        skipped: false,
      };
    }
    if (history !== undefined) await retry(policy, () => reportLostWork(this.#selection, attempt, history));
    if (!backfill) warn(await checkSchedule(this.#selection, attempt, state, false));
    warn(warnings.excessiveDelay(this.#name, this.#occurrence));
    warn(warnings.aheadOfTime(this.#name, this.#occurrence, clock.wallMs()));
    const { startedBy, retryDelayMs } = scheduler ?? {};
    const recorder = new RunRecorder(run, state, {
      startedBy,
      retryDelayMs,
      claimsOnSuccess: retryFailed || undefined,
    });
    await recorder.recordStart(policy);
    return recorder;
  }

  /** The only place that changes the state. Does nothing if `next` cannot follow the current one. */
  #enter(next: State): void {
    if (TRANSITIONS[this.#state].includes(next)) this.#state = next;
  }

  #describe({ client, sinceMs }: Marker): Omit<JobPaused, "status"> {
    const { label, host, pid } = labelled(client);
    return { period: this.period, by: { label, host, pid }, sinceMs };
  }
}

async function checkHeld({ lock, hold }: LockedRun): Promise<void> {
  await hold.refresh(undefined);
  lock.assertHeld();
}

/** Asks the store, because a lock that was evicted still seems held until its next renewal. */
async function confirmsHeld(lock: HeldLock | undefined): Promise<boolean> {
  if (lock === undefined || !lock.isHeld()) return false;
  return await lock.renew().then(
    () => true,
    () => false,
  );
}

/**
 * A callback that has not started has lost no lock. Its period is still due, so the caller may retry as after any
 * outage.
 */
function beforeStart(error: unknown): unknown {
  if (!(error instanceof LockLostError && isStoreFailure(error))) return closedInstead(error);
  return new EngineUnavailableError("the job's lock expired before the job could start", { cause: error });
}

function isClient({ host, pid }: JobDone["by"], client: Client): boolean {
  return host === labelled(client).host && pid === client.pid;
}

function tooOld({ key }: JobPeriod): ConfigError {
  return new ConfigError(
    `the period ${key} ended too long ago to tell whether it ran. Set backfill (--at) to run it anyway.`,
  );
}
