/**
 * One step of `singleFlight`, shared by the concurrent callers of one manager. Only the functions of its owner run, in
 * the owner's async context, so the others start a new flight when the owner has left.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { ClosedError, LockTimeoutError } from "../../../runtime/errors.ts";
import type { HeldLock } from "../holds/held-lock.ts";
import { disableStorage } from "../holds/nesting.ts";
import {
  CALL_WAIT_MS,
  IS_SHARED_LOAD,
  type LeaseOptions,
  type RequestOptions,
  SKIPS_PAUSE,
  type StepOptions,
} from "../options.ts";
import { type Observed, OBSERVER, type ObservedRequest } from "../manager/requests.ts";
import { type LockRequester, waiterMode } from "./wait-until-free.ts";

export interface Caller {
  readonly locks: LockRequester;
  readonly name: string;
  read(): unknown;
  load(lock: HeldLock): unknown;
  readonly lease: LeaseOptions;
  readonly waitMs: number;
  /** Called when it has to wait for another caller's load. */
  onBusy(): unknown;
}

export type Step = "read" | "load" | "load alone";
/** A step is what the caller does next. */
export type Outcome = { value: unknown; source: "read" | "waited" | "loaded" } | { error: unknown } | Step;

/**
 * Waiters hold the lock briefly and can make each other's attempts fail. After this many attempts, a flight queues
 * instead.
 */
const MAX_ATTEMPTS = 3;
/** The flights that new callers can join, by `STEP:PATIENCE:NAME`. */
const flights = new WeakMap<LockRequester, Map<string, Flight>>();
/** The flights whose `read` or `load` the current async context belongs to. */
const enclosing = new AsyncLocalStorage<readonly Flight[]>();
let runningFlights = 0;

export class Flight {
  readonly owner: Caller;
  state: "new" | "reading" | "trying" | "waiting" | "loading" = "new";
  /** The request of a flight that is trying or waiting, if it has reached a manager. */
  request: ObservedRequest | undefined;
  readonly #key: string;
  readonly #callers = new Map<Caller, PromiseWithResolvers<Outcome>>();
  readonly #withdrawal = new AbortController();

  private constructor(key: string, owner: Caller) {
    this.#key = key;
    this.owner = owner;
  }

  /** The flight in progress, or a new one that `caller` owns. */
  static of(step: Step, caller: Caller): Flight {
    const byKey = flights.get(caller.locks) ?? new Map<string, Flight>();
    // Callers share a request only if they wait equally long for the store.
    const patience = caller.lease.storeWaitMs ?? (step !== "read" && caller.waitMs === 0 ? "short" : "long");
    const key = `${step}:${patience}:${caller.name}`;
    const flight = byKey.get(key) ?? new Flight(key, caller);
    if (step !== "load alone") flights.set(caller.locks, byKey.set(flight.#key, flight));
    return flight;
  }

  /** Whether the caller would join the flight that is waiting for it. */
  static isInside(locks: LockRequester, name: string): boolean {
    return !!enclosing.getStore()?.some((it) => it.owner.locks === locks && it.owner.name === name && it.#isListed);
  }

  join(caller: Caller, step: Step): Promise<Outcome> {
    const outcome = Promise.withResolvers<Outcome>();
    this.#callers.set(caller, outcome);
    if (caller === this.owner) void this.#run(step);
    else if (this.state === "waiting" || this.state === "loading") caller.onBusy();
    return outcome.promise;
  }

  /** Rejects the `join` of `caller`. */
  leave(caller: Caller, error: unknown): void {
    this.#callers.get(caller)?.reject(error);
    if (!this.#callers.delete(caller) || this.#callers.has(this.owner) || this.state === "loading") return;
    // A read may never return, and a nested request tells other clients that the owner is waiting.
    if (this.state === "waiting" && this.request?.isNested === false && this.#callers.size > 0) return;
    this.#withdrawal.abort(error);
    // The latest caller becomes the owner. Otherwise equal timeouts would replace the owner once per caller.
    this.#settle(this.state === "waiting" ? "load" : "read", [...this.#callers.keys()].toReversed());
  }

  async #run(step: Step): Promise<void> {
    runningFlights++;
    try {
      await Promise.resolve(); // Lets the other callers of this turn join.
      const inside = [...(enclosing.getStore()?.filter((flight) => flight.#isListed) ?? []), this];
      const outcome = await enclosing.run(inside, () => (step === "read" ? this.#read("read") : this.#obtain()));
      this.#settle(outcome ?? "load");
    } catch (error) {
      // The owner's signal may have caused the error, which then does not concern the others.
      if (!this.#callers.has(this.owner)) return this.#settle("read");
      this.#settle({ error }, [this.owner]);
      // A closing manager refuses the owner, but still serves a caller that holds a lock.
      const isRefused = error instanceof ClosedError && (this.state === "trying" || this.state === "waiting");
      this.#settle(isRefused ? "load alone" : { error });
    } finally {
      if (--runningFlights === 0) disableStorage(enclosing);
    }
  }

  /** Resolves to undefined if the owner is to load the value. */
  async #read(source: "read" | "waited"): Promise<Outcome | undefined> {
    this.#enter("reading");
    const value = this.#callers.has(this.owner) ? await this.owner.read() : undefined;
    if (value !== undefined && value !== null) return { value, source };
    return this.#callers.has(this.owner) ? undefined : "read";
  }

  async #obtain(): Promise<Outcome> {
    const { locks, name, lease } = this.owner;
    const passing = {
      ttlMs: lease.ttlMs,
      label: lease.label,
      mode: waiterMode(locks),
      minHoldMs: 0,
      storeWaitMs: lease.storeWaitMs,
    };
    for (let attempts = 0; attempts < MAX_ATTEMPTS; attempts++) {
      const outcome = await this.#lockAndLoad(this.#beginAttempt());
      if (outcome !== undefined || !this.#callers.has(this.owner)) return outcome ?? "read";
      await locks.request(name, { ...passing, ...this.#beginWait() }, () => {});
      const found = await this.#read("waited");
      if (found !== undefined) return found;
    }
    // Only a mock or a wrapper reports a busy lock to a request that waits.
    return (await this.#lockAndLoad(this.#beginWait())) ?? { error: new LockTimeoutError(name, 0) };
  }

  /** Returns the options of the request. */
  #beginAttempt(): StepOptions & Observed {
    this.#enter("trying");
    return { ifAvailable: true, ...this.#stepOptions() };
  }

  /** Returns the options of the request. Each caller enforces its own `waitMs`. */
  #beginWait(): StepOptions & Observed {
    this.#enter("waiting");
    return { signal: this.#withdrawal.signal, ...this.#stepOptions() };
  }

  /** A lost lock permits a second load anyway, and a restarted cache needs its values at once. */
  #stepOptions(): StepOptions & Observed {
    return {
      [SKIPS_PAUSE]: true,
      [IS_SHARED_LOAD]: true,
      [CALL_WAIT_MS]: this.owner.waitMs,
      [OBSERVER]: (request) => (this.request = request),
    };
  }

  /** Resolves to undefined if the lock is busy. */
  async #lockAndLoad(options: RequestOptions): Promise<Outcome | undefined> {
    let outcome: Outcome | undefined;
    await this.owner.locks.request(this.owner.name, { ...this.owner.lease, ...options }, async (lock) => {
      if (lock === null) return;
      // A load that has lost its lock may never end, and its result no longer counts.
      const onLoss = (): void => this.#settle({ error: lock.signal.reason }, this.#others);
      lock?.signal?.addEventListener("abort", onLoss, { once: true });
      try {
        // Another client may have stored the value since the last read.
        if ((outcome = await this.#read("waited")) !== undefined) return;
        if (lock?.signal?.aborted) throw lock.signal.reason;
        this.#enter("loading");
        outcome = { value: await this.owner.load(lock), source: "loaded" };
      } finally {
        lock?.signal?.removeEventListener("abort", onLoss);
        // The value may be invalidated during the release, so later callers read it again.
        this.#settle("read", []);
      }
    });
    return outcome;
  }

  #enter(state: Flight["state"]): void {
    this.state = state;
    this.request = undefined;
    if (state === "waiting" || state === "loading") for (const caller of this.#others) caller.onBusy();
    if (state === "waiting") this.owner.onBusy();
  }

  /** Also closes the flight to new callers. */
  #settle(outcome: Outcome, callers: Iterable<Caller> = this.#callers.keys()): void {
    if (this.#isListed) flights.get(this.owner.locks)?.delete(this.#key);
    for (const caller of callers) {
      this.#callers.get(caller)?.resolve(outcome);
      this.#callers.delete(caller);
    }
  }

  get #others(): Caller[] {
    return [...this.#callers.keys()].filter((caller) => caller !== this.owner);
  }

  get #isListed(): boolean {
    return flights.get(this.owner.locks)?.get(this.#key) === this;
  }
}
