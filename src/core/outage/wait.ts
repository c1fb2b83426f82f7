/**
 * Enforces `waitMs` and `storeWaitMs`, and decides whether a busy lock or an outage has ended a wait. A request retries
 * without a limit of its own, until this ends it.
 */
import type { SharedSignals } from "../../runtime/abort.ts";
import type { Alarm } from "../../runtime/alarms.ts";
import { describeHolder, EngineUnavailableError, LockTimeoutError, NOT_ANSWERED } from "../../runtime/errors.ts";
import { Stop } from "../../runtime/stop.ts";
import { labelled } from "../contract/client-label.ts";
import type { Client } from "../contract/client.ts";
import { isEndedOutage, markEndedOutage } from "../contract/wait-policy.ts";
import type { CallProgress } from "./call-progress.ts";
import { MAX_RESPONSE_MS, MIN_STORE_WAIT_MS, type WaitLimits } from "./wait-limits.ts";

/** The store is probed when it has not been heard from for this share of `storeWaitMs`. */
const IDLE_SHARE = 0.1;
/** A waiter probes this long before its `waitMs` ends, so that a store that has fallen silent is not taken for a holder. */
export const LAST_PROBE_MS: number = MAX_RESPONSE_MS + MIN_STORE_WAIT_MS;
/** How often a timeout that has been postponed is considered again. */
const POSTPONE_MS = 25;

export interface Call {
  readonly name: string;
  readonly client: Client;
  readonly limits: WaitLimits;
  readonly progress: CallProgress;
}

/**
 * One step of a call, until `end`. It aborts at the end of `waitMs`, or when the store has been unavailable for
 * `storeWaitMs` without interruption. A single alarm watches both limits.
 */
export class Wait extends Stop {
  readonly #call: Call;
  readonly #untilMs: number;
  /** How far the stopwatch was behind the clock when the first step of the call began. */
  readonly #firstLagMs: number;
  /** When `storeWaitMs` began. On the stopwatch. */
  #startMs: number;
  /** When each limit is checked next. Monotonic. */
  #storeCheckMs: number;
  #endCheckMs: number;
  #alarm: Alarm | undefined;
  #stopFollowing: (() => void) | undefined;

  /** `untilMs` is the end of `waitMs`, which the steps of a call share. Monotonic. */
  constructor(call: Call, untilMs: number) {
    super();
    const { progress } = call;
    const { clock, stopwatch } = progress.contacts;
    this.#call = call;
    this.#untilMs = untilMs;
    progress.beginWait(untilMs);
    const nowMs = clock.monotonicMs();
    this.#startMs = stopwatch.nowMs(nowMs);
    this.#firstLagMs = nowMs - this.#startMs - progress.blockedMs;
    this.#storeCheckMs = nowMs + this.#storePauseMs(0);
    this.#endCheckMs = untilMs - LAST_PROBE_MS > nowMs ? untilMs - LAST_PROBE_MS : untilMs;
    this.#schedule();
  }

  /** Also aborts with the caller's `signal`. */
  follow(signal: AbortSignal, signals: SharedSignals): void {
    this.#stopFollowing = signals.whenAborted(signal, () => this.abort(signal.reason));
  }

  end(): void {
    const { progress } = this.#call;
    const { clock, stopwatch } = progress.contacts;
    this.#alarm?.cancel();
    this.#stopFollowing?.();
    progress.endWait();
    if (this.#untilMs === Infinity) return;
    const nowMs = clock.monotonicMs();
    progress.blockedMs = nowMs - stopwatch.nowMs(nowMs) - this.#firstLagMs;
  }

  #schedule(): void {
    const atMs = Math.min(this.#endCheckMs, this.#storeCheckMs);
    if (atMs === Infinity) return;
    const { alarms } = this.#call.progress.contacts;
    this.#alarm = alarms.set(atMs, () => (atMs === this.#endCheckMs ? this.#checkEnd() : this.#checkStore()));
  }

  /** A timeout without any response is an outage, so the store gets back the time for which the event loop was blocked. */
  #checkEnd(): void {
    const { progress } = this.#call;
    const { clock, stopwatch } = progress.contacts;
    if (this.#endCheckMs < this.#untilMs) {
      progress.probe(MIN_STORE_WAIT_MS);
      this.#endCheckMs = this.#untilMs;
    } else {
      const owedMs = Math.floor(this.#untilMs - this.#firstLagMs - stopwatch.nowMs());
      if (owedMs <= 0 || !isUndecided(progress)) return this.#giveUp(timeoutError(this.#call));
      this.#endCheckMs = clock.monotonicMs() + Math.min(owedMs, POSTPONE_MS);
    }
    this.#schedule();
  }

  #checkStore(): void {
    const { limits, progress } = this.#call;
    const { clock, stopwatch } = progress.contacts;
    if (limits.outlastsRecovery && progress.isPaused) this.#startMs = stopwatch.nowMs();
    const waitedMs = Math.ceil(Math.min(stopwatch.nowMs() - this.#startMs, progress.silenceMs));
    if (waitedMs >= limits.storeWaitMs) return this.#giveUp(storeWaitError(this.#call));
    if (progress.silenceMs >= MAX_RESPONSE_MS) progress.reportFailure();
    progress.probe(this.#idleMs);
    this.#storeCheckMs = clock.monotonicMs() + this.#storePauseMs(waitedMs);
    this.#schedule();
  }

  #giveUp(error: LockTimeoutError | EngineUnavailableError): void {
    if (error instanceof EngineUnavailableError && !isEndedOutage(error)) this.#call.progress.reportFailure();
    this.abort(error);
  }

  /** The time until the next check of the store. `Infinity` if `storeWaitMs` is. */
  #storePauseMs(waitedMs: number): number {
    return Math.min(this.#idleMs / 2, this.#call.limits.storeWaitMs - waitedMs);
  }

  get #idleMs(): number {
    return Math.max(MIN_STORE_WAIT_MS, this.#call.limits.storeWaitMs * IDLE_SHARE);
  }
}

/** The store has neither reported the lock as busy nor refused, but could still respond in the time of a healthy one. */
export function isUndecided({ state, wasBusy, silenceMs }: CallProgress): boolean {
  return state === "unanswered" && !wasBusy && silenceMs < MAX_RESPONSE_MS;
}

/** Whether the store has reported the lock as busy, and has neither refused nor fallen silent since. */
function isContention({ limits, progress: { state, wasBusy, silenceMs } }: Call): boolean {
  if (silenceMs >= Math.min(MAX_RESPONSE_MS, limits.storeWaitMs)) return false;
  return state === "answered" || (state === "unanswered" && wasBusy);
}

/** The error of a call whose `waitMs` ends now. A caller that only shares the request is not part of its deadlock. */
export function timeoutError(call: Call, isOwn: boolean = true): LockTimeoutError | EngineUnavailableError {
  const { name, client, progress } = call;
  const { waitMs } = call.limits;
  if (!isContention(call))
    return new EngineUnavailableError(
      `the store was still unavailable after waiting ${waitMs} ms: ${causeOf(progress)}`,
    );
  if (waitMs > 0 && progress.isHolderDoubted) return resumedStoreError(waitMs);
  const holder = progress.holder && labelled(progress.holder);
  if (progress.state !== "answered")
    return new LockTimeoutError(name, waitMs, holder, progress.failure?.message ?? NOT_ANSWERED);
  const reason =
    holder?.clientId === labelled(client).clientId ? `held by this process, ${describeHolder(holder)}` : undefined;
  return new LockTimeoutError(name, waitMs, holder, reason, isOwn ? progress.cycle : undefined);
}

function resumedStoreError(waitMs: number): EngineUnavailableError {
  const error = new EngineUnavailableError(`the store was unavailable until just before a wait of ${waitMs} ms ended`);
  markEndedOutage(error);
  return error;
}

const expiredWaits = new WeakMap<object, number>();

/** If `error` reports the end of a `storeWaitMs`, returns its length. Such an error must not be retried. */
export function expiredStoreWaitMs(error: unknown): number | undefined {
  return error instanceof Error ? expiredWaits.get(error) : undefined;
}

function storeWaitError({ limits: { storeWaitMs }, progress }: Call): EngineUnavailableError {
  const { failure: cause } = progress;
  // A store that pauses is not unavailable, and the caller may never have set `storeWaitMs`.
  const limit = progress.isPaused ? "" : `the store was unavailable for ${storeWaitMs} ms (storeWaitMs): `;
  const error = new EngineUnavailableError(limit + causeOf(progress), cause && { cause });
  expiredWaits.set(error, storeWaitMs);
  return error;
}

/** The most specific description of an outage. */
function causeOf({ failure, state, wasBusy }: CallProgress): string {
  return failure?.message ?? (state === "answered" || wasBusy ? "the store has stopped responding" : NOT_ANSWERED);
}
