/** How a request becomes a held lock: checks, wait, hand-over. The manager and every recipe go through here. */
import { hostname } from "node:os";
import { isCausedBy, unlessAborted } from "../../runtime/abort.ts";
import type { Clock } from "../../runtime/clock.ts";
import type { Client, Grant, RequestSpec } from "../contract/engine.ts";
import {
  ClosedError,
  EngineUnavailableError,
  LockLostError,
  LockTimeoutError,
  NOT_ANSWERED,
} from "../../runtime/errors.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import { slowStoreError } from "../contract/lease.ts";
import { newRequestId } from "../contract/name.ts";
import { Backlog, requestBytes } from "./backlog.ts";
import { type AcquireEvent, acquiring, running, traced } from "./channels.ts";
import type { HandedOver } from "./hand-over.ts";
import { handleFor, type HeldLock } from "./held-lock.ts";
import { checkLabel, labelled, withLabel } from "./label.ts";
import { closedInstead, Hold } from "./hold.ts";
import { HoldKeeper } from "./hold-keeper.ts";
import type { ManagedEngine } from "./managed-engine.ts";
import { NestingWatch } from "./nesting.ts";
import {
  checkHandOver,
  checkName,
  checkOptions,
  type LeaseOptions,
  type RequestOptions,
  type Wanted,
} from "./options.ts";
import { Reads } from "./reads.ts";
import { MAX_OUTAGE_MS, Restarts } from "./restarts.ts";

const CLOSING = "this lock manager is closing and grants no more locks";

export class Requests {
  readonly engine: ManagedEngine;
  readonly keeper: HoldKeeper;
  readonly nesting: NestingWatch;
  readonly reads: Reads;
  readonly defaults: LeaseOptions;
  readonly client: Client;
  readonly backlog: Backlog = new Backlog();
  readonly #closing = new AbortController();
  #isShut = false;
  #isDraining = false;
  #hasDrained = false;

  constructor(engine: ManagedEngine, defaults: LeaseOptions) {
    this.engine = engine;
    this.defaults = defaults;
    const client = { clientId: newRequestId(engine.clock), host: hostname(), pid: process.pid };
    this.client = withLabel(client, checkLabel(process.env["HOLDFAST_LABEL"] || undefined));
    this.keeper = new HoldKeeper(engine);
    this.reads = new Reads(engine, this.backlog);
    this.nesting = new NestingWatch(this.keeper);
  }

  get clock(): Clock {
    return this.engine.clock;
  }

  /** Aborts when the manager begins to close. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** Whether `error` only reports a graceful shutdown, at which loops such as `lead` end normally. */
  isShutdown(error: unknown): boolean {
    return error instanceof ClosedError && (this.#hasDrained || (this.#isShut && this.keeper.closesOnSignal));
  }

  /** From now on only callbacks that hold a lock are granted others: they may need them to finish. */
  close(): void {
    this.#closing.abort(this.#beginDrain());
  }

  /** Like the first phase of a graceful `close`, but the manager grants locks again afterwards. */
  async drain(finishMs: number, sinceMs: number): Promise<void> {
    if (this.#isShut || this.#isDraining) return;
    this.#beginDrain();
    const own = this.nesting.exemptCaller();
    const finished = this.keeper.finish(finishMs, sinceMs);
    this.keeper.exempt(own);
    await this.keeper.during(finished);
    this.#isDraining = this.closing.aborted;
  }

  #beginDrain(): ClosedError {
    const reason = new ClosedError(CLOSING);
    this.#isDraining = true;
    this.#hasDrained = true;
    this.engine.withdraw(reason);
    return reason;
  }

  /** From now on nothing is granted. */
  shut(): void {
    this.#isShut = true;
    this.#closing.abort(new ClosedError());
  }

  get #isOpen(): boolean {
    return !this.#isShut && (!this.#isDraining || this.nesting.isInside);
  }

  checkOpen(): void {
    if (this.#isOpen) return;
    throw this.#isShut ? new ClosedError() : new ClosedError(CLOSING);
  }

  /** Stops waiting for a read when `signal` aborts, or when the manager begins to close and the caller is not running work. */
  interruptible<T>(read: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    if (this.nesting.isInside) return unlessAborted(read, signal);
    return unlessAborted(read, AbortSignal.any(signal === undefined ? [this.closing] : [signal, this.closing]));
  }

  /** All checks of the arguments, before an aborted signal and before any I/O. */
  check(name: string, options: RequestOptions, defaults: LeaseOptions = this.defaults): Wanted {
    checkName(name);
    const wanted = checkOptions(options, defaults, this.engine.traits);
    this.checkOpen();
    return wanted;
  }

  /** Queues and waits, unless `attempt` has produced the grant. Resolves to null if the lock is busy and waiting is not allowed. */
  hold(name: string, wanted: Wanted, granted?: Grant): Promise<Hold | null> {
    if (!acquiring.hasSubscribers) return this.#hold(name, wanted, granted);
    const { mode, limit, steal, isElection, ttlMs, waitMs } = wanted;
    const event: AcquireEvent = {
      name,
      mode,
      limit,
      engine: this.engine.traits.engine,
      steal,
      isElection,
      ttlMs,
      waitMs,
    };
    return traced(
      acquiring,
      event,
      () =>
        this.#hold(name, wanted, granted).catch((error: unknown) => {
          const isSilent = error instanceof LockTimeoutError && wanted.obstacle?.reason !== undefined;
          if (isSilent || isRetryable(error)) event.isStoreUnavailable = true;
          throw error;
        }),
      (hold) => hold && hold.event,
    );
  }

  async #hold(name: string, wanted: Wanted, granted: Grant | undefined): Promise<Hold | null> {
    const untilMs = this.#waitEnd(wanted);
    const request = (): Promise<Grant | null> => this.#granted(name, wanted);
    const grant =
      granted ??
      (await this.keeper.during(wanted.isInSet ? request() : this.backlog.run(requestBytes(wanted), request)));
    if (grant === null) return null;
    const hold = this.#holdOf(grant, name, wanted, this.#isOpen);
    if (!hold.isFresh()) await this.#refresh(hold, wanted, untilMs);
    return hold;
  }

  /** One speculative attempt, which telemetry does not see. The caller passes the grant to `hold` or discards it. */
  attempt(name: string, wanted: Wanted): Promise<Grant | null> {
    return this.keeper.during(this.engine.request({ ...this.#specOf(name, wanted), wait: false, obstacle: undefined }));
  }

  /** Renews a lock whose lease has aged before the caller received it, and releases it on failure. */
  async #refresh(hold: Hold, wanted: Wanted, untilMs: number): Promise<void> {
    try {
      await this.inTime(hold.name, wanted, (signal) => hold.refresh(signal), untilMs);
    } catch (error) {
      void hold.release();
      // The caller never received this lock, so it has not lost one.
      throw error instanceof LockLostError && error.reason === "expired"
        ? slowStoreError(wanted.ttlMs)
        : closedInstead(error);
    }
  }

  /** Resolves to null if another client has taken the lock over or the transfer has expired. */
  async takeOver({ name, token }: HandedOver, wanted: Wanted): Promise<HeldLock | null> {
    checkHandOver(this.engine.traits);
    // A text works only once, so a graceful shutdown treats a takeover in flight as running work.
    const endWork = this.keeper.beginWork();
    try {
      const grant = await this.keeper.during(this.engine.takeOver(this.#specOf(name, wanted), token));
      if (grant === null) return null;
      const hold = this.#holdOf(grant, name, wanted, !this.#isShut);
      if (!hold.isFresh()) await this.#refresh(hold, wanted, Infinity);
      return handleFor(hold);
    } finally {
      endWork();
    }
  }

  #specOf(name: string, wanted: Wanted): RequestSpec {
    const wait = !wanted.ifAvailable && wanted.waitMs > 0;
    const { mode, limit, ttlMs, graceMs, minHoldMs, maxHoldMs, steal, label, obstacle, value } = wanted;
    const client = withLabel(this.client, label);
    // After `withdraw`, an engine may permanently refuse all but inner requests.
    const isInner = this.#hasDrained || this.nesting.isInside;
    // Only a bounded wait has an obstacle, and its signal ends it.
    const outageMs = obstacle === undefined ? MAX_OUTAGE_MS : Infinity;
    return {
      name,
      mode,
      limit,
      ttlMs,
      graceMs,
      minHoldMs,
      maxHoldMs,
      wait,
      outageMs,
      steal,
      client,
      isInner,
      obstacle,
      value,
    };
  }

  #holdOf(grant: Grant, name: string, wanted: Wanted, isOpen: boolean): Hold {
    if (!isOpen || wanted.signal?.aborted) {
      // Granted at the moment of an abort: released in the background, while the caller has its answer.
      void this.keeper.during(grant.discard());
      wanted.signal?.throwIfAborted();
      this.checkOpen();
    }
    return new Hold(this.keeper, grant, name, wanted);
  }

  /** Waits and hands over. Errors: `LockTimeoutError` and those of the engine. */
  async handle(name: string, wanted: Wanted): Promise<HeldLock> {
    const hold = await this.nesting.waiting(name, this.hold(name, wanted));
    if (hold === null) throw this.timeout(name, wanted);
    return handleFor(hold);
  }

  /** Resolves to null if the lock is busy. */
  async handleIfFree(name: string, wanted: Wanted): Promise<HeldLock | null> {
    const hold = await this.hold(name, wanted);
    return hold === null ? null : handleFor(hold);
  }

  /** Runs `run` while `name` is held; resolves to what it returns, after the release. */
  async scoped<T>(
    name: string,
    wanted: Wanted,
    run: (lock: HeldLock | null) => T,
    reentrant = false,
  ): Promise<Awaited<T>> {
    const untilMs = this.#waitEnd(wanted);
    const hold = await this.nesting.waiting(name, this.hold(name, wanted));
    if (hold === null) {
      if (!wanted.ifAvailable) throw this.timeout(name, wanted);
      return await run(null);
    }
    // Another callback that was granted in the same turn may have blocked the event loop since.
    while (!hold.isFresh()) await this.#refresh(hold, wanted, untilMs);
    try {
      return await this.runInside(hold, handleFor(hold), reentrant, run);
    } finally {
      await hold.release();
    }
  }

  /** Runs `run` under a hold. A loss takes precedence over its result, and its error becomes the loss's cause. */
  async runInside<T>(
    hold: Hold,
    handle: HeldLock,
    reentrant: boolean,
    run: (lock: HeldLock) => T,
  ): Promise<Awaited<T>> {
    const inside = (): Promise<Awaited<T>> => this.nesting.inside(hold, handle, reentrant, run);
    let outcome: { readonly value: Awaited<T> } | { readonly error: unknown };
    try {
      const { hasSubscribers } = running;
      outcome = { value: await (hasSubscribers ? traced(running, { hold: hold.event }, inside, () => {}) : inside()) };
    } catch (error) {
      outcome = { error };
    }
    const loss = hold.loss === undefined && hold.isHeld() ? undefined : await hold.lossAtEnd();
    if (loss !== undefined) {
      if ("error" in outcome && !isCausedBy(outcome.error, loss)) loss.cause = outcome.error;
      throw loss;
    }
    if ("error" in outcome) throw outcome.error;
    return outcome.value;
  }

  /**
   * Starts `work` with a signal that aborts with the caller's, or with `LockTimeoutError` after `waitMs`. A `waitMs` of
   * 0 allows one attempt, however long the engine takes to reply.
   */
  async inTime<T>(
    name: string,
    wanted: Pick<Wanted, "waitMs" | "signal" | "obstacle">,
    work: (signal: AbortSignal | undefined) => Promise<T>,
    untilMs: number = this.#waitEnd(wanted),
  ): Promise<T> {
    const { signal } = wanted;
    signal?.throwIfAborted();
    if (untilMs === Infinity) return await work(signal);
    const controller = new AbortController();
    const alarm = this.keeper.alarms.set(untilMs, () => controller.abort(this.timeout(name, wanted)));
    const onAbort = (): void => controller.abort(signal?.reason);
    signal?.addEventListener("abort", onAbort, { once: true });
    try {
      return await work(controller.signal);
    } finally {
      alarm.cancel();
      signal?.removeEventListener("abort", onAbort);
    }
  }

  /** When a wait that starts now times out. Monotonic. */
  #waitEnd({ waitMs }: Pick<Wanted, "waitMs">): number {
    return waitMs === Infinity || waitMs === 0 ? Infinity : this.clock.monotonicMs() + waitMs;
  }

  #granted(name: string, wanted: Wanted): Promise<Grant | null> {
    wanted.signal?.throwIfAborted();
    this.checkOpen();
    const spec = this.#specOf(name, wanted);
    if (!spec.wait || !wanted.isPatient) return this.engine.request(spec, wanted.signal);
    return this.inTime(spec.name, wanted, (signal) =>
      this.engine.request(spec, signal).catch((error: unknown) => this.#retry(spec, wanted, signal, error)),
    );
  }

  /** Repeats a request that failed with `error`, if that is a temporary condition. */
  async #retry(
    spec: RequestSpec,
    wanted: Wanted,
    signal: AbortSignal | undefined,
    error: unknown,
  ): Promise<Grant | null> {
    const restarts = new Restarts(this, wanted);
    const { obstacle = {} } = wanted;
    let failure = error;
    while (signal?.aborted !== true && restarts.allows(failure)) {
      try {
        obstacle.reason = NOT_ANSWERED;
        await restarts.pause(signal);
        this.checkOpen();
        const grant = await this.engine.request(spec, signal);
        this.engine.endEpisode();
        return grant;
      } catch (next) {
        // The store has refused every attempt until the timeout, and its error says why.
        if (next instanceof LockTimeoutError && obstacle.reason === NOT_ANSWERED) break;
        failure = next;
      }
    }
    throw failure;
  }

  /** Creates the timeout error, including the holder or outage that the engine reported. */
  timeout(
    name: string,
    { waitMs, obstacle }: Pick<Wanted, "waitMs" | "obstacle">,
  ): LockTimeoutError | EngineUnavailableError {
    if (obstacle?.isOutage === true) {
      return new EngineUnavailableError(
        `the store was still unavailable after waiting ${waitMs} ms: ${obstacle.reason}`,
      );
    }
    const holder = obstacle?.holder === undefined ? undefined : labelled(obstacle.holder);
    const isOurs = holder !== undefined && holder.clientId === this.client.clientId;
    const reason = obstacle?.reason ?? (isOurs ? `held by this process (${holder.label})` : undefined);
    return new LockTimeoutError(name, waitMs, holder, reason);
  }
}
