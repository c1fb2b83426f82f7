/** The lifecycle of a lock manager, including graceful shutdown. internals/design/core.md has the diagram. */
import { unlessAborted } from "../../../runtime/abort.ts";
import type { Alarm } from "../../../runtime/alarms.ts";
import { yieldToEventLoop } from "../../../runtime/clock.ts";
import { ClosedError } from "../../../runtime/errors.ts";
import { whenAwaited } from "../../../runtime/when-awaited.ts";
import type { HoldKeeper, KeptHold } from "../holds/hold-keeper.ts";

const DRAINING = "this lock manager is closing and grants no more locks";
/** The share of a drain for which holders know that it is about to end. */
const NOTICE_SHARE = 0.1;
/** How long `close` waits for the work passed to `finishBeforeClose`. */
const LAST_WORK_MS = 2_000;

/** The callbacks that run under the manager's locks; see `LockScopes`. */
interface Callbacks {
  readonly isInside: boolean;
  exemptCaller(): readonly KeptHold[];
  close(): void;
}

/** The period in which holders may finish. */
interface Drain {
  /** Monotonic. */
  endsAtMs: number;
  lengthMs: number;
  readonly awaited: Set<KeptHold>;
  readonly alarms: Alarm[];
  readonly ended: PromiseWithResolvers<void>;
}

export class Lifecycle {
  /** Whether the process may be terminated as soon as the manager has closed. */
  closesOnSignal = false;
  /** While draining, only callbacks that hold a lock are granted others: they may need them to finish. */
  #state: "open" | "draining" | "closed" = "open";
  readonly #keeper: HoldKeeper;
  readonly #callbacks: Callbacks;
  readonly #onClosed: () => void;
  readonly #closing = new AbortController();
  readonly #stopping = new AbortController();
  readonly #lastWork = new Set<Promise<unknown>>();
  readonly #excused = new WeakSet<KeptHold>();
  #closed: Promise<void> | undefined;
  #drain: Drain | undefined;
  #hasDrained = false;
  #runningWork = 0;

  constructor(keeper: HoldKeeper, callbacks: Callbacks, onClosed: () => void) {
    this.#keeper = keeper;
    this.#callbacks = callbacks;
    this.#onClosed = onClosed;
  }

  /** Aborts when `close` is called. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Aborts when `close` is called, or earlier when a framework begins to drain the manager. */
  get stopping(): AbortSignal {
    return this.#stopping.signal;
  }

  get isClosed(): boolean {
    return this.#state === "closed";
  }

  /** Whether the caller may be granted a lock. */
  get admitsCaller(): boolean {
    return this.#state === "open" || (this.#state === "draining" && this.#callbacks.isInside);
  }

  /** The value of `RequestSpec.isInner`. After `withdraw`, an engine may permanently refuse all but inner requests. */
  get isInner(): boolean {
    return this.#hasDrained || this.#callbacks.isInside;
  }

  /** Throws `ClosedError` unless `admitsCaller`. */
  checkOpen(): void {
    if (!this.admitsCaller) throw this.isClosed ? new ClosedError() : new ClosedError(DRAINING);
  }

  /** Whether `error` only reports a graceful shutdown, at which loops such as `lead` end normally. */
  isShutdown(error: unknown): boolean {
    return error instanceof ClosedError && (this.#hasDrained || (this.isClosed && this.closesOnSignal));
  }

  /**
   * Stops waiting for `work` when `signal` aborts, or when the manager begins to close and the caller is not running
   * work.
   */
  interruptible<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    if (this.#callbacks.isInside) return unlessAborted(work, signal);
    return unlessAborted(work, AbortSignal.any(signal === undefined ? [this.closing] : [signal, this.closing]));
  }

  add(hold: KeptHold): void {
    this.#keeper.add(hold);
    if (this.#drain === undefined) return;
    this.#drain.awaited.add(hold);
    this.#scheduleNotice(this.#drain, hold);
  }

  remove(hold: KeptHold): void {
    this.#keeper.holds.delete(hold);
    if (this.#drain !== undefined) this.#stopAwaiting([hold]);
  }

  /** Makes a drain wait for work that can outlive its lock. The returned function ends that, and is idempotent. */
  beginWork(): () => void {
    let isRunning = true;
    this.#runningWork++;
    return () => {
      if (isRunning) this.#runningWork--;
      isRunning = false;
      this.#endDrainIfIdle();
    };
  }

  /**
   * Makes `close` wait briefly for `work`, even without `finishMs`, after it has aborted the signals of the locks and
   * before it releases them. A job uses this to record and report that it was interrupted.
   */
  finishBeforeClose(work: Promise<unknown>): void {
    const remove = (): void => void this.#lastWork.delete(work);
    this.#lastWork.add(work);
    work.then(remove, remove);
  }

  /**
   * For frameworks whose shutdown hooks use locks: lets running work and locks granted since `sinceMs` finish, then
   * grants again.
   */
  async drain(finishMs: number, sinceMs: number): Promise<void> {
    if (this.#state !== "open") return;
    // The framework always awaits this. Only `excusingCaller` can tell whether a calling callback does.
    this.#callbacks.exemptCaller();
    const drained = this.#beginDrain(finishMs, sinceMs);
    this.#stopping.abort(new ClosedError(DRAINING));
    await this.#keeper.during(drained);
    if (this.#closed === undefined) this.#state = "open";
  }

  /** A second call can only shorten `finishMs`. */
  close(finishMs: number): Promise<void> {
    const excusing = this.excusingCaller();
    if (this.#closed === undefined) {
      // Assigned first, because an abort listener may call `close` again.
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#closed = this.#keeper.during(promise);
      resolve(this.#close(finishMs));
    } else if (this.#drain !== undefined) this.#limitDrain(this.#drain, finishMs);
    return excusing(this.#closed);
  }

  /**
   * Returns a wrapper for the promise of a shutdown. A callback that awaits the result cannot release its locks first,
   * so no drain waits for them. One that continues to work still needs them.
   */
  excusingCaller(): <T>(shutdown: Promise<T>) => Promise<T> {
    const own = this.#callbacks.exemptCaller();
    const excuse = (): void => {
      for (const hold of own) this.#excused.add(hold);
      this.#stopAwaiting(own);
    };
    return (shutdown) => (own.length === 0 ? shutdown : whenAwaited(shutdown, excuse));
  }

  async #close(finishMs: number): Promise<void> {
    const { alarms, engine, holds } = this.#keeper;
    if (finishMs > 0) {
      const drained = this.#beginDrain(finishMs, -Infinity);
      this.#announceClosing(new ClosedError(DRAINING));
      await drained;
    }
    this.#state = "closed";
    this.#announceClosing(new ClosedError());
    const reason = finishMs > 0 ? "closing" : "closed";
    for (const hold of holds) hold.announceEnd(reason);
    if (this.#lastWork.size > 0) await this.#keeper.awaitAtMost(LAST_WORK_MS, this.#finishLastWork());
    for (const hold of holds) void hold.end(reason);
    try {
      // The engine waits for those releases.
      await engine.close();
      // Work that was still waiting for the store has failed now, and reports that before the process can exit.
      if (this.#lastWork.size > 0) await yieldToEventLoop();
    } finally {
      this.#endDrain();
      alarms.clear();
      this.#callbacks.close();
      this.#onClosed();
    }
  }

  #announceClosing(reason: ClosedError): void {
    this.#closing.abort(reason);
    this.#stopping.abort(reason);
  }

  /** Work that ends may add further work. */
  async #finishLastWork(): Promise<void> {
    while (this.#lastWork.size > 0) await Promise.allSettled(this.#lastWork);
  }

  /**
   * Resolves when the awaited locks and all running work have ended, or after `lengthMs`. Joins a drain in progress.
   */
  #beginDrain(lengthMs: number, sinceMs: number): Promise<void> {
    this.#state = "draining";
    this.#hasDrained = true;
    this.#keeper.engine.withdraw(new ClosedError(DRAINING));
    const drain = (this.#drain ??= {
      endsAtMs: Infinity,
      lengthMs,
      awaited: new Set(
        [...this.#keeper.holds].filter((hold) => hold.grantedAtMs >= sinceMs && !this.#excused.has(hold)),
      ),
      alarms: [],
      ended: Promise.withResolvers(),
    });
    this.#limitDrain(drain, lengthMs);
    return drain.ended.promise;
  }

  #limitDrain(drain: Drain, lengthMs: number): void {
    const { alarms, clock, holds } = this.#keeper;
    const endsAtMs = clock.monotonicMs() + lengthMs;
    if (endsAtMs >= drain.endsAtMs) return;
    Object.assign(drain, { endsAtMs, lengthMs });
    drain.alarms.push(alarms.set(endsAtMs, () => this.#endDrain()));
    for (const hold of holds) this.#scheduleNotice(drain, hold);
    if (lengthMs === 0) this.#endDrain();
    else this.#endDrainIfIdle();
  }

  /** A leader is told immediately, because a term has no end of its own. */
  #scheduleNotice({ alarms, endsAtMs, lengthMs }: Drain, hold: KeptHold): void {
    const noticeMs = hold.isElection ? Infinity : Math.max(hold.graceMs, lengthMs * NOTICE_SHARE);
    if (noticeMs >= lengthMs) hold.giveNotice();
    else alarms.push(this.#keeper.alarms.set(endsAtMs - noticeMs, () => hold.giveNotice()));
  }

  #stopAwaiting(holds: readonly KeptHold[]): void {
    for (const hold of holds) this.#drain?.awaited.delete(hold);
    this.#endDrainIfIdle();
  }

  #endDrainIfIdle(): void {
    if (this.#runningWork === 0 && this.#drain?.awaited.size === 0) this.#endDrain();
  }

  #endDrain(): void {
    for (const alarm of this.#drain?.alarms ?? []) alarm.cancel();
    this.#drain?.ended.resolve();
    this.#drain = undefined;
  }
}
