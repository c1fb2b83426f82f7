/**
 * One attempt of `singleFlight` to obtain a value, shared by the concurrent callers of one manager. Only the functions of its
 * owner run, in the owner's async context, so the others start a new flight when the owner has left.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { temporaryConditionOf } from "../../runtime/temporary-condition.ts";
import type { HeldLock } from "./held-lock.ts";
import { disableStorage } from "./nesting.ts";
import type { LeaseOptions, RequestOptions } from "./options.ts";
import { type LockRequester, waitUntilFree } from "./wait-until-free.ts";

export interface Caller {
  read(): unknown;
  load(lock: HeldLock): unknown;
  readonly lease: LeaseOptions;
  /** Whether it waits while the store is read-only or rejects the credentials. */
  readonly isPatient: boolean;
  /** Called when it has to wait for another caller's load. */
  onBusy(): unknown;
}

export type Outcome =
  | { readonly value: unknown; readonly source: "read" | "waited" | "loaded" }
  | { readonly error: unknown }
  | "abandoned";

/** Waiters hold the lock briefly and can make each other's attempts fail. After this many attempts, a flight queues instead. */
const MAX_ATTEMPTS = 3;

/** The flights that new callers can join. */
const flights = new WeakMap<LockRequester, Map<string, Flight>>();
/** The flights whose `read` or `load` the current async context belongs to. */
const enclosing = new AsyncLocalStorage<readonly Flight[]>();
let runningFlights = 0;

export class Flight {
  readonly owner: Caller;
  readonly #locks: LockRequester;
  readonly #name: string;
  readonly #callers = new Map<Caller, PromiseWithResolvers<Outcome>>();
  #state: "new" | "reading" | "waiting" | "loading" = "new";
  /** Withdraws the request of a waiting flight. */
  #withdrawal: AbortController | undefined;

  private constructor(locks: LockRequester, name: string, owner: Caller) {
    this.#locks = locks;
    this.#name = name;
    this.owner = owner;
  }

  /** The flight in progress, or a new one that `caller` owns. */
  static of(locks: LockRequester, name: string, caller: Caller): Flight {
    const byName = flights.get(locks) ?? new Map<string, Flight>();
    const flight = byName.get(name) ?? new Flight(locks, name, caller);
    flights.set(locks, byName.set(name, flight));
    return flight;
  }

  /** Whether the caller would join the flight that is waiting for it. */
  static isInside(locks: LockRequester, name: string): boolean {
    const flight = flights.get(locks)?.get(name);
    return flight !== undefined && enclosing.getStore()?.includes(flight) === true;
  }

  join(caller: Caller): Promise<Outcome> {
    const outcome = Promise.withResolvers<Outcome>();
    this.#callers.set(caller, outcome);
    if (this.#state === "new") void this.#run();
    else if (this.#state !== "reading") caller.onBusy();
    return outcome.promise;
  }

  /** Rejects the `join` of `caller`. */
  leave(caller: Caller, error: unknown): void {
    this.#callers.get(caller)?.reject(error);
    if (!this.#callers.delete(caller)) return;
    // A read that its own caller has given up on may never return.
    if (caller === this.owner && this.#state === "reading") this.#settle("abandoned");
    if (this.#callers.size > 0 || this.#state === "loading") return;
    this.#unlist();
    this.#withdrawal?.abort(error);
  }

  get #hasOwner(): boolean {
    return this.#callers.has(this.owner);
  }

  async #run(): Promise<void> {
    runningFlights++;
    try {
      const outer = enclosing.getStore()?.filter((flight) => flight.#isListed) ?? [];
      this.#settle(await enclosing.run([...outer, this], () => this.#obtain()));
    } catch (error) {
      // The owner's signal may have caused the error, which then does not concern the others.
      this.#settle(this.#hasOwner ? { error } : "abandoned");
    } finally {
      if (--runningFlights === 0) disableStorage(enclosing);
    }
  }

  async #obtain(): Promise<Outcome> {
    for (let attempts = 0; this.#hasOwner; attempts++) {
      this.#state = "reading";
      const value = await this.owner.read();
      if (value !== undefined) return { value, source: attempts === 0 ? "read" : "waited" };
      if (!this.#hasOwner) break;
      const outcome = await (attempts < MAX_ATTEMPTS ? this.#attempt() : this.#lockAndLoad(this.#beginWait()));
      if (outcome !== undefined) return outcome;
      if (!this.#hasOwner) break;
      const { ttlMs, label } = this.owner.lease;
      await waitUntilFree(this.#locks, this.#name, { ttlMs, label, ...this.#beginWait() });
    }
    return "abandoned";
  }

  async #attempt(): Promise<Outcome | undefined> {
    try {
      return await this.#lockAndLoad({ ifAvailable: true });
    } catch (error) {
      if (this.#state === "loading" || !this.owner.isPatient || temporaryConditionOf(error) === undefined) throw error;
      return undefined;
    }
  }

  /** Returns the options of the request. Each caller enforces its own `waitMs`. */
  #beginWait(): Pick<RequestOptions, "signal" | "waitMs"> {
    const { signal } = (this.#withdrawal = new AbortController());
    this.#state = "waiting";
    for (const caller of this.#callers.keys()) caller.onBusy();
    return this.owner.isPatient ? { signal, waitMs: Infinity } : { signal };
  }

  /** Resolves to undefined if the lock is busy. */
  async #lockAndLoad(options: RequestOptions): Promise<Outcome | undefined> {
    let outcome: Outcome | undefined;
    await this.#locks.request(this.#name, { ...this.owner.lease, ...options }, async (lock) => {
      if (lock === null) return;
      // A load that has lost its lock may never end, and its result no longer counts.
      const onLoss = (): void => this.#settle({ error: lock.signal.reason }, this.owner);
      lock?.signal?.addEventListener("abort", onLoss, { once: true });
      try {
        outcome = await this.#load(lock);
      } finally {
        lock?.signal?.removeEventListener("abort", onLoss);
        // The value may be invalidated during the release, so later callers read it again.
        this.#unlist();
      }
    });
    return outcome;
  }

  async #load(lock: HeldLock): Promise<Outcome> {
    if (!this.#hasOwner) return "abandoned";
    this.#state = "reading";
    // Another client may have stored the value since the last read.
    const value = await this.owner.read();
    if (value !== undefined) return { value, source: "waited" };
    if (!this.#hasOwner) return "abandoned";
    if (lock?.signal?.aborted) throw lock.signal.reason;
    this.#state = "loading";
    for (const caller of this.#callers.keys()) if (caller !== this.owner) caller.onBusy();
    return { value: await this.owner.load(lock), source: "loaded" };
  }

  #settle(outcome: Outcome, except?: Caller): void {
    this.#unlist();
    for (const [caller, { resolve }] of this.#callers) {
      if (caller === except) continue;
      this.#callers.delete(caller);
      resolve(outcome);
    }
  }

  get #isListed(): boolean {
    return flights.get(this.#locks)?.get(this.#name) === this;
  }

  #unlist(): void {
    if (this.#isListed) flights.get(this.#locks)?.delete(this.#name);
  }
}
