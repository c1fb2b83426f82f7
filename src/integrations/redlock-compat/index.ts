/** `holdfast/redlock`: a drop-in replacement for `redlock` 5. See docs/migrate/redlock.md. */
import { EventEmitter } from "node:events";
import { systemClock } from "../../runtime/clock.ts";
import { refuseGenerator } from "../../runtime/generator.ts";
import { attemptsExceeded, ExecutionError, type ExecutionResult } from "./errors.ts";
import {
  checkDatabase,
  checkDuration,
  type Client,
  keysOf,
  type Options,
  type Overrides,
  resolveSettings,
  type Resources,
  type Settings,
} from "./input.ts";
import { resolveScripts, type ScriptOverrides, type Scripts } from "./legacy-keys.ts";
import { type Callback, withCallback } from "./lock-promise.ts";
import { type Claim, Locker, type Target, tokensOf } from "./locker.ts";
import { type Routine, runLocked } from "./using.ts";

export { ExecutionError, ExecutionError as LockError, ResourceLockedError } from "./errors.ts";
export type { ClientExecutionResult, ExecutionResult, ExecutionStats } from "./errors.ts";
export type { Client, Options, Settings } from "./input.ts";
export type { Callback } from "./lock-promise.ts";
export type { RedlockAbortSignal } from "./using.ts";

/** An `ExecutionResult`. Only `any` also admits the overrides and stubs that return `void`, as `release` once did. */
// oxlint-disable-next-line typescript/no-explicit-any
type ReleaseResult = any;

const claims = new WeakMap<Lock, Claim>();
/** Locks acquired through a method of version 4, whose errors are named "LockError". */
const version4Locks = new WeakSet<Lock>();

/** A lock that expires unless it is extended. */
export class Lock {
  readonly redlock: Redlock;
  readonly resources: string[];
  /** The random value that identifies this lock. */
  readonly value: string;
  readonly attempts: ExecutionResult["attempts"];
  /** When the lock expires, in milliseconds since the Unix epoch. 0 after it has been released or replaced. */
  expiration: number;

  constructor(
    redlock: Redlock,
    resources: string[],
    value: string,
    attempts: ExecutionResult["attempts"],
    expiration: number,
  ) {
    this.redlock = redlock;
    this.resources = resources;
    this.value = value;
    this.attempts = attempts;
    this.expiration = expiration;
  }

  /** Version 4's name for `resources`. */
  get resource(): string[] {
    return this.resources;
  }

  /** Aborts when the store reports that the lock is lost. Not part of `redlock`. */
  get signal(): AbortSignal {
    return claims.get(this)?.timed?.held.signal ?? new AbortController().signal;
  }

  /** The fencing token of each resource. `get` throws `ConfigError` if there is none. Not part of `redlock`. */
  get tokens(): ReadonlyMap<string, bigint> {
    return tokensOf(claims.get(this));
  }

  /** Releases the lock. Rejects with `ExecutionError` if it was no longer held. */
  release(): Promise<ReleaseResult> {
    return this.redlock.release(this);
  }

  /** Version 4's name for `release`. */
  unlock(callback?: Callback<void>): Promise<void> {
    return this.redlock.unlock(this, callback);
  }

  /**
   * Resolves to a lock that expires `duration` ms from now. Rejects with `ExecutionError` if the lock was no longer
   * held.
   */
  extend(duration: number, callback?: Callback<this>): Promise<this> {
    return this.redlock.extend(this, duration, callback as Callback<Lock>) as Promise<this>;
  }
}

/**
 * Acquires locks through the interface of `redlock`. Emits "error" for every failure, including a busy resource.
 *
 * If Holdfast's engine cannot run on the clients, it warns with HOLDFAST_REDLOCK_FALLBACK and locks as `redlock` does.
 * Waiters then poll, and only a single server issues fencing tokens. As with `redlock`, two holders are possible after
 * a flush. They are also possible after a restart or a failover: in a Cluster, if a new process is the first to reach a
 * server that is empty or on which the engine has never run, if the account may not use the `holdfast:*` keys or
 * `TIME`, or if the server hides `INFO`.
 *
 * Rarely used features differ from `redlock`:
 * - `attempts` counts elapsed retry delays, and a wait in the queue emits one `error` event.
 * - An invalid duration or resource is a `TypeError`. So is the `db` setting of `@sesamecare-oss/redlock`, unless every
 *   client uses that database.
 * - If the retries end during a recovery pause, the error's `cause` is an `EngineUnavailableError` instead of a
 *   `ResourceLockedError`.
 * - Custom scripts apply only to the legacy keys.
 * - A `Lock` that is rebuilt from its `value` can be released, but `extend` prolongs only its legacy keys.
 * - After a crash, a lock that `extend` has shortened lasts for its longer duration.
 * - With `legacyKeys: false`, a lock for more than 24 hours, or on several nodes for more than `maxTtlMs`, is kept by
 *   renewal, and ends early if the process exits.
 * @example
 * import { Redis } from "ioredis";
 * import Redlock from "holdfast/redlock";
 *
 * const redlock = new Redlock([new Redis("redis://localhost:6379")], { retryCount: 10 });
 * await redlock.using(["invoice:42"], 5_000, async (signal) => {
 *   if (signal.aborted) throw signal.error;
 * });
 * await redlock.quit();
 */
export class Redlock extends EventEmitter {
  static readonly Lock: typeof Lock = Lock;
  static readonly LockError: typeof ExecutionError = ExecutionError;
  readonly clients: Set<Client>;
  readonly settings: Required<Settings>;
  readonly scripts: Scripts;
  readonly #locker: Locker;

  /**
   * @param clients One Redis client per server. Alternatively a lock manager of any engine, or a function that connects
   * to one and is called when a connection is needed.
   * @param settings Defaults for every call.
   * @param scripts Replacements for the scripts that set the legacy keys.
   */
  constructor(clients: Target, settings?: Options, scripts?: ScriptOverrides) {
    super();
    this.settings = resolveSettings(settings);
    this.scripts = resolveScripts(scripts);
    const report = (error: Error): void => {
      if (this.listenerCount("error") > 0) this.emit("error", error);
      if (error.name !== "ResourceLockedError") this.emit("clientError", error);
    };
    this.#locker = new Locker(clients, settings, { scripts: this.scripts, usesCallbacks: false, report });
    this.clients = new Set(this.#locker.clients);
    this.on("error", () => {});
  }

  /**
   * Locks all of `resources` or none, for `duration` ms. Rejects with `ExecutionError` when the retries are exhausted.
   */
  acquire(resources: Resources, duration: number, settings?: Overrides | Callback<Lock>): Promise<Lock> {
    return typeof settings === "function"
      ? this.lock(resources, duration, settings)
      : this.#acquire(resources, duration, settings);
  }

  /** Version 4's name for `acquire`. Its error is named "LockError". */
  lock(resources: Resources, duration: number, callback?: Callback<Lock>): Promise<Lock> {
    return this.lockWithOptions(resources, duration, {}, callback);
  }

  /** Like `lock`, with settings for this call. */
  lockWithOptions(
    resources: Resources,
    duration: number,
    settings: Overrides,
    callback?: Callback<Lock>,
  ): Promise<Lock> {
    const locking = this.#acquire(resources, duration, settings).then(
      (lock) => {
        version4Locks.add(lock);
        return lock;
      },
      (error: Error) => {
        const { retryCount } = resolveSettings(settings, this.settings);
        return throwLockError(error, attemptsExceeded(retryCount, resources, error.cause));
      },
    );
    return withCallback(locking, callback);
  }

  /** Releases `lock`. Rejects with `ExecutionError` if it was no longer held. */
  async release(lock: Lock, settings?: Overrides): Promise<ReleaseResult> {
    lock.expiration = 0;
    return await this.#locker.release(claimOf(lock), resolveSettings(settings, this.settings));
  }

  /** Version 4's name for `release`. */
  unlock(lock: Lock, callback?: Callback<void>): Promise<void> {
    const releasing = this.release(lock).then(
      () => {},
      (error: unknown) =>
        throwLockError(error, `Unable to fully release the lock on resource "${lock.resources.join()}".`),
    );
    return withCallback(releasing, callback);
  }

  /** Resolves to a lock that expires `duration` ms from now. With Redis clients it replaces `lock`, as in version 5. */
  extend(lock: Lock, duration: number, settings?: Overrides | Callback<Lock>): Promise<Lock> {
    if (typeof settings === "function") return withCallback(this.extend(lock, duration), settings);
    const extending = this.#extend(lock, duration, settings);
    return version4Locks.has(lock) ? extending.catch(throwLockError) : extending;
  }

  /**
   * Runs `routine` under a lock that is extended automatically. Its signal aborts if the lock is lost. Rejects with the
   * routine's error, or with `ExecutionError` if the lock was not acquired or was lost.
   */
  using<T>(resources: Resources, duration: number, routine: Routine<T>): Promise<T>;
  using<T>(resources: Resources, duration: number, settings: Overrides | undefined, routine?: Routine<T>): Promise<T>;
  async using<T>(
    resources: Resources,
    duration: number,
    second: Overrides | Routine<T> | undefined,
    third?: Routine<T>,
  ): Promise<T> {
    checkDuration(duration);
    const [overrides, routine] = typeof second === "function" ? [{}, second] : [second, third];
    if (typeof routine !== "function") throw new TypeError("INVARIANT: routine is not a function.");
    refuseGenerator(routine);
    checkDatabase(overrides, this.#locker.clients);
    const settings = resolveSettings(overrides, this.settings);
    if (this.clients.size > 0 && settings.automaticExtensionThreshold > duration - 100) {
      throw new Error(
        "A lock `duration` must be at least 100ms greater than the `automaticExtensionThreshold` setting.",
      );
    }
    return await runLocked(this.#locker, resources, duration, settings, routine);
  }

  /** Quits the Redis clients and leaves held locks to expire. A lock manager is closed, which releases its locks. */
  async quit(): Promise<void> {
    await this.#locker.quit();
  }

  async #acquire(resources: Resources, duration: number, settings: Overrides | undefined): Promise<Lock> {
    checkDatabase(settings, this.#locker.clients);
    const { claim, attempts, expiration } = await this.#locker.acquire(
      resources,
      duration,
      resolveSettings(settings, this.settings),
    );
    const lock = new Lock(this, [resources].flat() as string[], claim.value, attempts, expiration);
    claims.set(lock, claim);
    if (this.clients.size > 0) return lock;
    claim.expired = () => (lock.expiration = 0);
    // With a lock manager these survive a spread. With clients, the own properties are those of `redlock`.
    const own = (value: unknown): PropertyDescriptor => ({ value, enumerable: true, configurable: true });
    return Object.defineProperties(lock, { tokens: own(lock.tokens), signal: own(lock.signal) });
  }

  async #extend(lock: Lock, duration: number, settings: Overrides | undefined): Promise<Lock> {
    checkDuration(duration);
    if (lock.expiration < systemClock.wallMs()) throw new ExecutionError("Cannot extend an already-expired lock.");
    const claim = claimOf(lock);
    const { attempts, expiration } = await this.#locker.extend(
      claim,
      duration,
      resolveSettings(settings, this.settings),
    );
    if (this.clients.size === 0 || version4Locks.has(lock)) return Object.assign(lock, { expiration });
    lock.expiration = 0;
    const replacement = new Lock(this, lock.resources, lock.value, attempts, expiration);
    claims.set(replacement, claim);
    return replacement;
  }
}

export { Redlock as default };

function claimOf(lock: Lock): Claim {
  return claims.get(lock) ?? { keys: keysOf(lock.resources), value: lock.value };
}

function throwLockError(error: unknown, message?: string): never {
  if (error instanceof ExecutionError) Object.assign(error, { name: "LockError", message: message ?? error.message });
  throw error;
}
