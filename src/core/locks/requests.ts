/** How a request becomes a held lock: checks, wait, hand-over. The manager and every recipe go through here. */
import { hostname } from "node:os";
import type { Clock } from "../../runtime/clock.ts";
import type { Client, Engine, Grant, RequestSpec } from "../contract/engine.ts";
import { ClosedError, LockTimeoutError } from "../../runtime/errors.ts";
import { newRequestId } from "../contract/name.ts";
import { acquiring, running, traced } from "./channels.ts";
import type { HandedOver } from "./hand-over.ts";
import { handleFor, type HeldLock } from "./held-lock.ts";
import { checkLabel, labelled, withLabel } from "./label.ts";
import { Hold } from "./hold.ts";
import { HoldKeeper } from "./hold-keeper.ts";
import { NestingWatch } from "./nesting.ts";
import {
  checkHandOver,
  checkName,
  checkOptions,
  type LeaseOptions,
  type RequestOptions,
  type Wanted,
} from "./options.ts";

export class Requests {
  readonly engine: Engine;
  readonly keeper: HoldKeeper;
  readonly nesting: NestingWatch;
  readonly defaults: LeaseOptions;
  readonly client: Client;
  readonly #closing = new AbortController();
  #isShut = false;

  constructor(engine: Engine, defaults: LeaseOptions) {
    this.engine = engine;
    this.defaults = defaults;
    const client = { clientId: newRequestId(engine.clock), host: hostname(), pid: process.pid };
    this.client = withLabel(client, checkLabel(process.env["HOLDFAST_LABEL"] || undefined));
    this.keeper = new HoldKeeper(engine);
    this.nesting = new NestingWatch(this.keeper.alarms, engine.clock);
  }

  get clock(): Clock {
    return this.engine.clock;
  }

  /** Aborts when the manager begins to close. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** From now on only callbacks that hold a lock are granted others: they may need them to finish. */
  close(): void {
    if (this.closing.aborted) return;
    const reason = new ClosedError("this lock manager is closing: it grants no more locks");
    this.#closing.abort(reason);
    this.engine.withdraw(reason);
  }

  /** From now on nothing is granted. */
  shut(): void {
    this.#isShut = true;
    this.#closing.abort(new ClosedError());
  }

  get #isOpen(): boolean {
    return !this.closing.aborted || (!this.#isShut && this.nesting.isInside);
  }

  checkOpen(): void {
    if (this.#isOpen) return;
    throw this.#isShut ? new ClosedError() : this.closing.reason;
  }

  /** All checks of the arguments, before an aborted signal and before any I/O. */
  check(name: string, options: RequestOptions, defaults: LeaseOptions = this.defaults): Wanted {
    checkName(name);
    const wanted = checkOptions(options, defaults, this.engine.traits);
    this.checkOpen();
    return wanted;
  }

  /** Queues and waits. Null: not free, and not to wait. */
  hold(name: string, wanted: Wanted): Promise<Hold | null> {
    if (!acquiring.hasSubscribers) return this.#hold(name, wanted);
    const { mode, limit, steal, isElection, ttlMs, waitMs } = wanted;
    const event = { name, mode, limit, engine: this.engine.traits.engine, steal, isElection, ttlMs, waitMs };
    return traced(
      acquiring,
      event,
      () => this.#hold(name, wanted),
      (hold) => hold && hold.event,
    );
  }

  async #hold(name: string, wanted: Wanted): Promise<Hold | null> {
    wanted.signal?.throwIfAborted();
    const grant = await this.keeper.during(this.#granted(this.#specOf(name, wanted), wanted));
    return grant === null ? null : this.#holdOf(grant, name, wanted);
  }

  /** Null: somebody has taken it over already, or its time has run out. */
  async takeOver({ name, token }: HandedOver, wanted: Wanted): Promise<HeldLock | null> {
    checkHandOver(this.engine.traits);
    const takingOver = this.engine.takeOver?.(this.#specOf(name, wanted), token);
    const grant = await this.keeper.during(takingOver ?? Promise.resolve(null));
    return grant === null ? null : handleFor(this.#holdOf(grant, name, wanted));
  }

  #specOf(name: string, wanted: Wanted): RequestSpec {
    const wait = !wanted.ifAvailable && wanted.waitMs > 0;
    const { mode, limit, ttlMs, graceMs, minHoldMs, maxHoldMs, steal, label, obstacle, value } = wanted;
    const client = withLabel(this.client, label);
    const { isInside: isInner } = this.nesting;
    return { name, mode, limit, ttlMs, graceMs, minHoldMs, maxHoldMs, wait, steal, client, isInner, obstacle, value };
  }

  #holdOf(grant: Grant, name: string, wanted: Wanted): Hold {
    if (!this.#isOpen || wanted.signal?.aborted) {
      // Granted at the moment of an abort: released in the background, while the caller has its answer.
      void this.keeper.during(grant.discard());
      wanted.signal?.throwIfAborted();
      this.checkOpen();
    }
    const hold = new Hold(this.keeper, grant, name, wanted);
    if (hold.loss !== undefined) throw hold.loss;
    return hold;
  }

  /** Waits and hands over. Errors: `LockTimeoutError` and those of the engine. */
  async handle(name: string, wanted: Wanted): Promise<HeldLock> {
    const hold = await this.nesting.waiting(name, this.hold(name, wanted));
    if (hold === null) throw this.timeout(name, wanted);
    return handleFor(hold);
  }

  /** Hands over what is free now, else null. */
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
    const hold = await this.nesting.waiting(name, this.hold(name, wanted));
    if (hold === null) {
      if (!wanted.ifAvailable) throw this.timeout(name, wanted);
      return await run(null);
    }
    // Stolen between the grant and here: the callback is spared.
    if (hold.loss !== undefined) throw hold.loss;
    try {
      return await this.runInside(hold, handleFor(hold), reentrant, run);
    } finally {
      await hold.release();
    }
  }

  /** Runs `run` under a hold. A loss before it ends is thrown, whatever it returned; what it threw is then the cause. */
  async runInside<T>(
    hold: Hold,
    handle: HeldLock,
    reentrant: boolean,
    run: (lock: HeldLock) => T,
  ): Promise<Awaited<T>> {
    const inside = (): Promise<Awaited<T>> => this.nesting.inside(hold, handle, reentrant, () => run(handle));
    let outcome: { readonly value: Awaited<T> } | { readonly error: unknown };
    try {
      const { hasSubscribers } = running;
      outcome = { value: await (hasSubscribers ? traced(running, { hold: hold.event }, inside, () => {}) : inside()) };
    } catch (error) {
      outcome = { error };
    }
    const loss = await hold.lossAtEnd();
    if (loss !== undefined) {
      if ("error" in outcome && outcome.error !== loss) loss.cause = outcome.error;
      throw loss;
    }
    if ("error" in outcome) throw outcome.error;
    return outcome.value;
  }

  /**
   * Starts `work` with a signal that aborts with the caller's, or with `LockTimeoutError` when `waitMs` is over. `waitMs` 0
   * means one attempt, which may take as long as the engine needs to answer.
   */
  async inTime<T>(
    name: string,
    wanted: Pick<Wanted, "waitMs" | "signal" | "obstacle">,
    work: (signal: AbortSignal | undefined) => Promise<T>,
  ): Promise<T> {
    const { waitMs, signal } = wanted;
    if (waitMs === Infinity || waitMs === 0) return await work(signal);
    const controller = new AbortController();
    const alarm = this.keeper.alarms.set(this.clock.monotonicMs() + waitMs, () =>
      controller.abort(this.timeout(name, wanted)),
    );
    const onAbort = (): void => controller.abort(signal?.reason);
    signal?.addEventListener("abort", onAbort, { once: true });
    try {
      return await work(controller.signal);
    } finally {
      alarm.cancel();
      signal?.removeEventListener("abort", onAbort);
    }
  }

  #granted(spec: RequestSpec, wanted: Wanted): Promise<Grant | null> {
    if (!spec.wait || wanted.waitMs === Infinity) return this.engine.request(spec, wanted.signal);
    return this.inTime(spec.name, wanted, (signal) => this.engine.request(spec, signal));
  }

  /** With what the engine has learned of the reason. */
  timeout(name: string, { waitMs, obstacle }: Pick<Wanted, "waitMs" | "obstacle">): LockTimeoutError {
    const holder = obstacle?.holder === undefined ? undefined : labelled(obstacle.holder);
    const isOurs = holder !== undefined && holder.clientId === this.client.clientId;
    const reason = obstacle?.reason ?? (isOurs ? `held by this process (${holder.label})` : undefined);
    return new LockTimeoutError(name, waitMs, holder, reason);
  }
}
