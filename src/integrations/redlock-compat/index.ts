/**
 * `holdfast/redlock`: the interface of the package `redlock` (versions 4 and 5), on any engine of Holdfast. For programs that are written for
 * that package; new ones use `connect` directly. What behaves differently is listed in docs/migrate/redlock.md.
 */
import { EventEmitter } from "node:events";
import { callbackify } from "node:util";
import { systemClock, type Timer } from "../../runtime/clock.ts";
import { LockLostError, LockTimeoutError, type LockManager, type LockSet } from "../../index.ts";

/** As in `redlock`. All times in ms. */
export interface Settings {
  /** How often a busy lock is tried again; -1: for ever. Default: 10. */
  readonly retryCount: number;
  /** Default: 200. Waiters are woken and do not poll: `retryCount` × (`retryDelay` + `retryJitter`) is how long they wait. */
  readonly retryDelay: number;
  /** Default: 100. */
  readonly retryJitter: number;
  /** Without effect, as the next one: deadlines leave out what clocks may differ. Both are here so that old settings compile. */
  readonly driftFactor?: number;
  /** Without effect: a lock is renewed every third of its lease. */
  readonly automaticExtensionThreshold?: number;
}

/** A shorter or longer lock has such a lease, and is ended by a timer of its own. */
const SHORTEST_LEASE_MS = 100;
const LONGEST_LEASE_MS = 86_400_000;

const DEFAULTS: Settings = { retryCount: 10, retryDelay: 200, retryJitter: 100 };

/** The lock is held by somebody else, or is ours no more. */
export class ResourceLockedError extends Error {
  override readonly name = "ResourceLockedError";
}

/** An acquire, extend or release has failed; `cause` says why. */
export class ExecutionError extends Error {
  override readonly name = "ExecutionError";
  /** Empty: requests wait in a queue, so there are no attempts to report. Here for handlers that go through it. */
  readonly attempts: readonly Promise<never>[] = [];
}

/** The name that version 4 has for `ExecutionError`. */
export { ExecutionError as LockError };

/** Aborts when the lock is lost; `error` is the reason. */
export type RedlockAbortSignal = AbortSignal & { error?: Error };

/** What is locked, in the words of the package: one name or several. */
type Resources = string | readonly string[];

/** Version 4 takes one wherever it returns a promise. */
export type Callback<T> = (error: unknown, result?: T) => void;

function told<T>(result: Promise<T>, callback: Callback<T> | undefined): Promise<T> {
  if (callback !== undefined) callbackify(() => result)(callback);
  return result;
}

/** Locks that end after a time, unless they are extended. */
export class Lock {
  readonly redlock: Redlock;
  readonly resources: string[];
  /** Wall-clock ms since 1970 at which the lock ends; 0 when it has ended. */
  expiration: number;
  /** Aborts when the lock is lost before that. Not in `redlock`. */
  readonly signal: AbortSignal;
  /** The fencing token of each resource. Not in `redlock`. */
  readonly tokens: ReadonlyMap<string, bigint>;
  readonly #held: LockSet;
  readonly #hasLease: boolean;
  #timer: Timer | undefined;
  #hasEnded = false;

  /** @internal `hasLease` is false where the lease is a session's. */
  constructor(redlock: Redlock, held: LockSet, duration: number, hasLease: boolean) {
    this.redlock = redlock;
    this.resources = [...held.names];
    this.signal = held.signal;
    this.tokens = held.tokens;
    this.expiration = 0;
    this.#held = held;
    this.#hasLease = hasLease;
    this.#endAfter(duration);
  }

  /** Gives the lock back. Rejects with `ExecutionError` when it had ended before. */
  async release(): Promise<void> {
    const wasHeld = this.#isHeld();
    this.#end();
    await this.#held.release();
    if (!wasHeld)
      throw new ExecutionError(`The lock on ${this.resources.join(", ")} had ended before it was released.`);
  }

  /** Version 4's name for `release`. */
  unlock(callback?: Callback<void>): Promise<void> {
    return told(this.release(), callback);
  }

  /** From now on the lock ends after `duration`. Resolves to this lock. Rejects with `ExecutionError` when it has ended. */
  extend(duration: number, callback?: Callback<this>): Promise<this> {
    return told(this.#extend(duration), callback);
  }

  async #extend(duration: number): Promise<this> {
    checkDuration(duration);
    if (!this.#isHeld()) throw new ExecutionError("Cannot extend an already-expired lock.");
    try {
      await this.#held.renew(this.#hasLease ? { ttlMs: leaseMs(duration) } : {});
    } catch (error) {
      throw new ExecutionError(`Cannot extend the lock on ${this.resources.join(", ")}.`, { cause: error });
    }
    this.#endAfter(duration);
    return this;
  }

  #isHeld(): boolean {
    return !this.#hasEnded && this.#held.isHeld();
  }

  #endAfter(duration: number): void {
    this.#timer?.cancel();
    this.expiration = Math.floor(systemClock.wallMs() + duration);
    this.#timer = systemClock.after(duration, () => {
      this.#end();
      void this.#held.release();
    });
  }

  #end(): void {
    this.#hasEnded = true;
    this.expiration = 0;
    this.#timer?.cancel();
  }
}

/**
 * The locks, as the package hands them out.
 *
 * @example
 * import { connect } from "holdfast";
 * import { Redlock } from "holdfast/redlock";
 *
 * const redlock = new Redlock(() => connect("redis://localhost:6379"), { retryCount: 10 });
 * await redlock.using(["invoice:42"], 5_000, async (signal) => {
 *   if (signal.aborted) throw signal.error;
 * });
 * await redlock.quit();
 */
export class Redlock extends EventEmitter {
  readonly settings: Settings;
  readonly #connect: () => LockManager | Promise<LockManager>;
  #locks: Promise<LockManager> | undefined;

  /**
   * @param locks A function that connects, `() => connect("redis://localhost:6379")`: called for the first lock, and again for the next
   * one while the server cannot be reached. Or a lock manager that you have.
   * @param settings Defaults for every call.
   */
  constructor(locks: LockManager | (() => Promise<LockManager>), settings: Partial<Settings> = {}) {
    super();
    if (typeof locks !== "function" && typeof locks?.acquireAll !== "function") {
      throw new TypeError(
        'Redlock takes a function that connects: new Redlock(() => connect("redis://localhost:6379"))',
      );
    }
    this.settings = { ...DEFAULTS, ...settings };
    this.#connect = typeof locks === "function" ? locks : () => locks;
    // As in `redlock`: errors are events for whoever listens, and end no program.
    this.on("error", () => {});
  }

  /** Locks all of `resources` or none, for `duration` ms. Rejects with `ExecutionError` when they stay busy. */
  async acquire(resources: Resources, duration: number, settings: Partial<Settings> = {}): Promise<Lock> {
    checkDuration(duration);
    const names = typeof resources === "string" ? [resources] : resources;
    const held = await this.#acquire(names, duration, settings);
    const { traits } = await this.#connected();
    return new Lock(this, held, duration, traits.lease === "lease");
  }

  /** Version 4's name for `acquire`. */
  lock(resources: Resources, duration: number, callback?: Callback<Lock>): Promise<Lock> {
    return told(this.acquire(resources, duration), callback);
  }

  /** The same with settings. */
  lockWithOptions(
    resources: Resources,
    duration: number,
    settings: Partial<Settings>,
    callback?: Callback<Lock>,
  ): Promise<Lock> {
    return told(this.acquire(resources, duration, settings), callback);
  }

  /** `settings`, of version 5, are without effect: releases are tried again until the lock has ended. */
  release(lock: Lock, settings?: Partial<Settings>): Promise<void>;
  release(lock: Lock): Promise<void> {
    return lock.release();
  }

  /** Version 4's name for `release`. */
  unlock(lock: Lock, callback?: Callback<void>): Promise<void> {
    return lock.unlock(callback);
  }

  /** From now on `lock` ends after `duration`. `settings`, of version 5, are without effect; version 4 takes a callback. */
  extend(lock: Lock, duration: number, settings?: Partial<Settings>): Promise<Lock>;
  extend(lock: Lock, duration: number, callback?: Callback<Lock>): Promise<Lock>;
  extend(lock: Lock, duration: number, last?: Partial<Settings> | Callback<Lock>): Promise<Lock> {
    return lock.extend(duration, typeof last === "function" ? last : undefined);
  }

  /**
   * Runs `routine` while `resources` are locked, for as long as it takes. Its signal aborts when the lock is lost. Rejects with what the routine
   * throws, or with `ExecutionError` when the resources stay busy or the lock was lost before the routine had ended.
   */
  async using<T>(
    resources: Resources,
    duration: number,
    routine: (signal: RedlockAbortSignal) => Promise<T>,
  ): Promise<T>;
  async using<T>(
    resources: Resources,
    duration: number,
    settings: Partial<Settings>,
    routine: (signal: RedlockAbortSignal) => Promise<T>,
  ): Promise<T>;
  async using<T>(
    resources: Resources,
    duration: number,
    second: Partial<Settings> | ((signal: RedlockAbortSignal) => Promise<T>),
    third?: (signal: RedlockAbortSignal) => Promise<T>,
  ): Promise<T> {
    const [settings, routine] = typeof second === "function" ? [{}, second] : [second, third];
    if (routine === undefined) throw new TypeError("using takes a routine");
    checkDuration(duration);
    const held = await this.#acquire(typeof resources === "string" ? [resources] : resources, duration, settings);
    const signal: RedlockAbortSignal = held.signal;
    signal.addEventListener("abort", () => (signal.error = signal.reason as Error), { once: true });
    try {
      const result = await routine(signal);
      await checkHeld(held);
      return result;
    } finally {
      await held.release();
    }
  }

  /** Releases the locks and closes their connection, as `redlock` closes its clients. */
  async quit(): Promise<void> {
    await (await this.#locks)?.close();
  }

  async #connected(): Promise<LockManager> {
    const locks = (this.#locks ??= Promise.resolve(this.#connect()));
    try {
      return await locks;
    } catch (error) {
      if (this.#locks === locks) this.#locks = undefined;
      throw error;
    }
  }

  async #acquire(names: readonly string[], duration: number, changes: Partial<Settings>): Promise<LockSet> {
    const { retryCount, retryDelay, retryJitter } = { ...this.settings, ...changes };
    const waitMs = retryCount < 0 ? Infinity : retryCount * (retryDelay + retryJitter);
    try {
      return await (await this.#connected()).acquireAll(names, { waitMs, ttlMs: leaseMs(duration) });
    } catch (error) {
      const cause =
        error instanceof LockTimeoutError || error instanceof LockLostError
          ? new ResourceLockedError("The resource is locked by somebody else.", { cause: error })
          : error;
      this.emit("error", cause);
      throw new ExecutionError(`The lock on ${names.join(", ")} was not acquired.`, { cause });
    }
  }
}

/** Throws for a lock that was lost: the routine may not have looked at its signal. */
async function checkHeld(held: LockSet): Promise<void> {
  if (held.isHeld()) return;
  try {
    // It may be held all the same: after a suspend the clocks disagree, and only the engine knows.
    await held.renew();
  } catch (cause) {
    throw new ExecutionError(`The lock on ${held.names.join(", ")} was lost before the routine had ended.`, { cause });
  }
}

function leaseMs(duration: number): number {
  return Math.min(Math.max(duration, SHORTEST_LEASE_MS), LONGEST_LEASE_MS);
}

function checkDuration(duration: number): void {
  if (!Number.isInteger(duration)) throw new TypeError("Duration must be an integer value in milliseconds.");
  if (duration <= 0) throw new TypeError(`Duration must be above 0 milliseconds, not ${duration}.`);
}
