/** The lock manager that `connect` returns. */
import { acceptedRisks } from "../../../config/accept.ts";
import { detached } from "../../../runtime/context.ts";
import { NotSupportedError } from "../../../runtime/errors.ts";
import type { JobCallback, JobOptions, JobResult, JobSchedule, JobStatus, ScheduledJobs } from "../../../jobs/job.ts";
import type { JobPeriod } from "../../../jobs/calendar/period.ts";
import type { clearJob, jobStatus, oncePer } from "../../../jobs/run/scheduled-jobs.ts";
import { READ_BYTES } from "./backlog.ts";
import { closedForSignals, closeOnSignal } from "./close-on-signal.ts";
import type { Engine, Traits } from "../../contract/engine.ts";
import { type Election, QueueElection } from "../recipes/election.ts";
import { readHandedOver } from "../holds/hand-over.ts";
import type { HeldLock } from "../holds/held-lock.ts";
import { internals } from "./internals.ts";
import { acquireSet, inByteOrder, type LockSet } from "../recipes/lock-set.ts";
import { ManagedEngine } from "./managed-engine.ts";
import { openEngine } from "./open-engine.ts";
import { type Mutex, type MutexOptions, type RecipeOptions, RecipeLock } from "../recipes/named-lock.ts";
import { checkFilter, type QueryFilter, type QueryResult } from "./query.ts";
import { readWriteLock, type ReadWriteLock } from "../recipes/read-write-lock.ts";
import { asHandle, type Observed, OBSERVER, Requests } from "./requests.ts";
import { type Semaphore, semaphore, type SemaphoreOptions } from "../recipes/semaphore.ts";
import {
  ACQUIRE_OPTIONS,
  type AcquireOptions,
  callbackOf,
  checkCloseOnSignal,
  checkFinish,
  checkGrace,
  checkLease,
  checkName,
  checkObject,
  checkOnDeadlock,
  checkStoreWait,
  checkWeight,
  type CloseOnSignalOptions,
  type CloseOptions,
  type ConnectOptions,
  flag,
  forAttempt,
  forWait,
  LEASE_OPTIONS,
  type LeaseOptions,
  type RequestDefaults,
  type RequestOptions,
  type TryOptions,
} from "../options.ts";

export interface LockManager extends AsyncDisposable, ScheduledJobs {
  /** The features and guarantees of the engine. */
  readonly traits: Traits;
  /**
   * Runs `callback` while holding `name`, releases the lock, and resolves to the callback's result, as in the Web Locks
   * API.
   * Errors: those of `acquire` and of the callback; `LockLostError` if the lock was lost before the callback ended,
   * with the callback's error as its cause.
   * @example
   * const total = await locks.request("invoice:42", { waitMs: 5_000 }, async (lock) => {
   *   lock.signal.throwIfAborted(); // pass the signal to long-running calls
   *   return 42;
   * });
   */
  request<T>(name: string, callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  request<T>(
    name: string,
    options: RequestOptions & { ifAvailable?: false | undefined },
    callback: (lock: HeldLock) => T,
  ): Promise<Awaited<T>>;
  request<T>(name: string, options: RequestOptions, callback: (lock: HeldLock | null) => T): Promise<Awaited<T>>;
  /**
   * Waits for `name` and holds it until it is released. Prefer `request` or `await using`. A free lock costs one round
   * trip.
   * Errors: `LockTimeoutError`, the signal's reason, `EngineUnavailableError`, `ClosedError`, `DeadlockError`,
   * `ConfigError` for an invalid name or option, `NotSupportedError` for a feature that the engine lacks.
   * @example
   * const lock = await locks.acquire("invoice:42");
   * try {
   *   lock.assertHeld(); // before each write
   * } finally {
   *   await lock.release();
   * }
   */
  acquire(name: string, options?: AcquireOptions): Promise<HeldLock>;
  /**
   * Acquires `name` if it is free. Otherwise resolves to null without queueing.
   * @example
   * const lock = await locks.tryAcquire("invoice:42");
   * if (lock === null) console.log("the lock is busy");
   * else await lock.release();
   */
  tryAcquire(name: string, options?: TryOptions): Promise<HeldLock | null>;
  /**
   * Claims a lock with the string that `lock.handOver()` returned. The lock gets a higher token. Resolves to null if it
   * was already claimed or the reservation expired; start again with `acquire` in that case. Errors: as for
   * `tryAcquire`.
   * @example
   * const text = await locks.request("video:7", (lock) => lock.handOver({ ttlMs: 600_000 }));
   * // … in the worker:
   * const lock = await locks.takeOver(text);
   * await lock?.release();
   */
  takeOver(text: string, options?: LeaseOptions): Promise<HeldLock | null>;
  /**
   * Acquires all of `names` (at most 1,000) or none, under one `waitMs` and one `signal`. Names are ordered by their
   * bytes, so sets cannot deadlock each other. While waiting for a name, the set holds those before it.
   * Errors: as for `acquire`; `LockLostError` if a lock is evicted or stolen before the set is complete.
   * @example
   * const accounts = await locks.acquireAll(["account:9", "account:7"]);
   * console.log(accounts.tokens.get("account:7"));
   * await accounts.release();
   */
  acquireAll(names: readonly string[], options?: AcquireOptions): Promise<LockSet>;
  /**
   * Returns an exclusive lock bound to `name` and default options. Performs no I/O.
   * @example
   * const ledger = locks.mutex("ledger", { waitMs: 10_000 });
   * await ledger.request(async () => "alone");
   */
  mutex(name: string, defaults?: MutexOptions): Mutex;
  /**
   * Returns a FIFO read-write lock. Throws `NotSupportedError` without `traits.shared`.
   * @example
   * const { read, write } = locks.readWriteLock("catalogue");
   * await Promise.all([read.request(async () => "one"), read.request(async () => "another")]);
   * await write.request(async () => "alone");
   */
  readWriteLock(name: string, defaults?: RecipeOptions): ReadWriteLock;
  /**
   * Returns a semaphore whose holders have a total weight of at most `permits`. Throws `NotSupportedError` without
   * `traits.limits`.
   * @example
   * const encoders = locks.semaphore("encoders", { permits: 3 });
   * await encoders.request(async () => "one of three");
   * await encoders.request({ weight: 2 }, async () => "two of three");
   */
  semaphore(name: string, options: SemaphoreOptions): Semaphore;
  /**
   * Returns the leader election for `name`.
   * @example
   * const stop = new AbortController();
   * await locks.election("scheduler").lead(
   *   async (term) => {
   *     while (!term.signal.aborted) stop.abort(); // one round of work
   *   },
   *   { signal: stop.signal },
   * );
   */
  election(name: string, defaults?: LeaseOptions): Election;
  /**
   * Lists holders and waiters, each name's waiters in queue order. The result is for monitoring and may already be out
   * of date. It has `truncated: true` if it was cut off at `limit`. `JSON.stringify` writes its tokens as strings.
   * @example
   * const { held, pending } = await locks.query({ prefix: "invoice:" });
   * for (const { name, label } of held) console.log(name, "is held by", label);
   */
  query(filter?: QueryFilter): Promise<QueryResult>;
  /**
   * Revokes the hold with `token`; resolves to false if there is none. The holder's signal aborts at its next renewal
   * at the latest. The next waiter is granted when the holder has released the lock or `graceMs` has passed. Evicting the
   * same hold again ends that period.
   * Errors: `NotSupportedError` if the hold exists, `graceMs` is omitted and the engine lacks `traits.minHold`.
   * @example
   * const [holder] = (await locks.query({ name: "invoice:42" })).held;
   * if (holder?.token) await locks.evict("invoice:42", holder.token);
   */
  evict(name: string, token: bigint, options?: EvictOptions): Promise<boolean>;
  /**
   * Calls `callback` outside the scope of every lock of this manager. Use it to open a connection or start a timer from
   * within a reentrant mutex: their events would otherwise inherit the scope and enter the mutex.
   * @example
   * const timer = locks.detach(() => setInterval(() => console.log("outside every lock"), 1_000));
   * clearInterval(timer);
   */
  detach<T>(callback: () => T): T;
  /**
   * Rejects pending requests with `ClosedError`, lets running callbacks finish, releases held locks and disconnects. The
   * callbacks may still acquire other locks. A callback that awaits `close` while it holds its lock waits for all of
   * `finishMs`, and then loses the lock. A later call can shorten that time with its own `finishMs`; without one,
   * it waits for the shutdown in progress.
   * An unresponsive store adds at most a few seconds. Without `finishMs`, the whole shutdown ends within ten seconds.
   */
  close(options?: CloseOptions): Promise<void>;
  /**
   * Shuts down gracefully on one of `signals`, by default SIGTERM or SIGINT; a second signal cuts `finishMs` short. The
   * signal then terminates the process, unless the program has its own listener for it. An unhandled `ClosedError` does
   * not interrupt the shutdown.
   * @example
   * locks.closeOnSignal();
   */
  closeOnSignal(options?: CloseOnSignalOptions): void;
}

export interface EvictOptions {
  /**
   * How long the name stays reserved while the evicted holder stops, in milliseconds. Default: the rest of its lease.
   * Maximum: 86,400,000. With 0, the next waiter is granted while the holder may still be running.
   * A second eviction ends the reservation, as does a release by a holder that knows of the eviction. Allow time for
   * the holder to be notified; see the engine's page. Without `traits.minHold`, it is required and always acts like 0.
   */
  graceMs?: number | undefined;
}

/** The largest integer that databases keep. */
const MAX_TOKEN = 2n ** 63n - 1n;

/** Passed in by the entry point, so that a bundle can omit scheduled jobs. */
interface JobOperations {
  readonly oncePer: typeof oncePer;
  readonly jobStatus: typeof jobStatus;
  readonly clearJob: typeof clearJob;
}

export function noJobsError(): NotSupportedError {
  return new NotSupportedError("scheduled jobs require connectWithJobs() instead of connect() from holdfast/slim");
}

function rejectJob(): Promise<never> {
  return Promise.reject(noJobsError());
}

const NO_JOBS: JobOperations = { oncePer: rejectJob, jobStatus: rejectJob, clearJob: rejectJob };

class EngineLockManager implements LockManager {
  readonly #requests: Requests;
  readonly #jobs: JobOperations;

  constructor(engine: ManagedEngine, defaults: RequestDefaults, jobs: JobOperations) {
    this.#jobs = jobs;
    this.#requests = new Requests(engine, defaults, () => closedForSignals(this));
    this.#requests.hasJobs = jobs !== NO_JOBS;
    internals.set(this, this.#requests);
    bindMembers(this, EngineLockManager.prototype);
  }

  get traits(): Traits {
    const { traits } = this.#requests.engine;
    internals.set(traits, this.#requests);
    return traits;
  }

  request<T>(name: string, callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  request<T>(name: string, options: RequestOptions, callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  // Not async, which would add a suspended call to every lock.
  request<T>(
    name: string,
    second: RequestOptions | null | undefined | ((lock: HeldLock) => T),
    third?: (lock: HeldLock) => T,
  ): Promise<Awaited<T>> {
    try {
      const { options, run } = callbackOf(second, third);
      return this.#requests.scoped(this.#requests.check(name, options), run);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async acquire(name: string, options: AcquireOptions = {}): Promise<HeldLock> {
    return (await this.#requests.acquire(this.#requests.check(name, forWait(options)), asHandle)) as HeldLock;
  }

  async tryAcquire(name: string, options: TryOptions = {}): Promise<HeldLock | null> {
    return await this.#requests.acquire(this.#requests.check(name, forAttempt(options)), asHandle);
  }

  async takeOver(text: string, options: LeaseOptions = {}): Promise<HeldLock | null> {
    checkObject(options, LEASE_OPTIONS);
    const handedOver = readHandedOver(text);
    const { name, mode, limit } = handedOver;
    const weight = checkWeight(handedOver.weight, limit, this.traits);
    const resolved = { ...this.#requests.check(name, { ...forAttempt(options), mode }), limit, weight };
    if (handedOver.token < 1n || handedOver.token > MAX_TOKEN) return null;
    return await this.#requests.takeOver(resolved, handedOver.token);
  }

  async acquireAll(names: readonly string[], options: AcquireOptions = {}): Promise<LockSet> {
    const ordered = inByteOrder(names);
    return await acquireSet(this.#requests, ordered, this.#requests.check(ordered[0] ?? "", forWait(options)));
  }

  mutex(name: string, options: MutexOptions = {}): Mutex {
    checkObject(options, [...ACQUIRE_OPTIONS, "reentrant"]);
    const { reentrant = false, ...defaults } = options ?? {};
    return new RecipeLock(this.#requests, name, { mode: "exclusive", limit: 1, reentrant }, defaults);
  }

  readWriteLock(name: string, defaults: RecipeOptions = {}): ReadWriteLock {
    return readWriteLock(this.#requests, name, defaults);
  }

  semaphore(name: string, options: SemaphoreOptions): Semaphore {
    return semaphore(this.#requests, name, options);
  }

  election(name: string, defaults: LeaseOptions = {}): Election {
    return new QueueElection(this.#requests, name, defaults);
  }

  oncePer<T>(
    name: string,
    period: number | string | JobOptions,
    callback: JobCallback<T>,
  ): Promise<JobResult<Awaited<T>>> {
    return this.#jobs.oncePer(this.#requests, name, period, callback);
  }

  async jobStatus(name: string, schedule?: JobSchedule & Observed): Promise<JobStatus | null> {
    if (schedule?.[OBSERVER] === undefined) return await this.#jobs.jobStatus(this.#requests, name, schedule);
    // The call comes from `findJob`, which needs only what the observer receives.
    this.#requests.check(name, { [OBSERVER]: schedule[OBSERVER] });
    return null;
  }

  clearJob(name: string, schedule?: JobSchedule): Promise<JobPeriod | null> {
    return this.#jobs.clearJob(this.#requests, name, schedule);
  }

  async query(filter: QueryFilter = {}): Promise<QueryResult> {
    checkFilter(filter);
    this.#requests.lifecycle.checkOpen();
    return await this.#requests.keeper.during(detached(() => this.#requests.reads.query(filter)));
  }

  async evict(name: string, token: bigint, options: EvictOptions = {}): Promise<boolean> {
    checkName(name);
    const graceMs = checkGrace(options);
    if (typeof token !== "bigint") throw new TypeError("token must be a bigint. Convert a string with BigInt(token).");
    this.#requests.lifecycle.checkOpen();
    // No engine issues such a token, and some cannot represent it.
    if (token < 1n || token > MAX_TOKEN) return false;
    const { backlog, engine, keeper } = this.#requests;
    const evict = (): Promise<boolean> =>
      graceMs === undefined ? evictWithTimeToStop(engine, name, token) : engine.evict(name, token, graceMs);
    return await keeper.during(backlog.run(READ_BYTES, evict));
  }

  detach<T>(callback: () => T): T {
    return this.#requests.nesting.outside(callback);
  }

  async close(options: CloseOptions = {}): Promise<void> {
    await this.#requests.lifecycle.close(checkFinish(options));
  }

  closeOnSignal(options: CloseOnSignalOptions = {}): void {
    const resolved = checkCloseOnSignal(options);
    this.#requests.lifecycle.checkOpen();
    this.#requests.lifecycle.closesOnSignal = true;
    closeOnSignal(this, resolved);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** A holder has stopped by the end of its lease, even if it never learns of the eviction. */
async function evictWithTimeToStop(engine: Engine, name: string, token: bigint): Promise<boolean> {
  const holder = (await engine.inspect(name, { holdersOnly: true })).find((entry) => entry.token === token);
  if (holder === undefined) return false;
  if (holder.isReleased === true) return await engine.evict(name, token, 0);
  if (!engine.traits.minHold) {
    throw new NotSupportedError(
      `the ${engine.traits.engine} engine cannot reserve a lock while its evicted holder stops, so the next holder ` +
        "could overlap with it. Pass { graceMs: 0 } to accept that.",
    );
  }
  return await engine.evict(name, token, Math.ceil(holder.remainingMs ?? 0));
}

/** A method with private fields would fail behind a Proxy or `Object.create`, and be missing from a spread copy. */
function bindMembers(manager: LockManager, prototype: LockManager): void {
  for (const key of Reflect.ownKeys(prototype)) {
    const member = (): unknown => Reflect.get(prototype, key, manager);
    const value = (...parameters: unknown[]): unknown => Reflect.apply(member() as () => unknown, manager, parameters);
    const access = key === "traits" ? { get: member } : { value, writable: true };
    if (key !== "constructor") Object.defineProperty(manager, key, { ...access, enumerable: true, configurable: true });
  }
}

/** Opens `engine` and puts a lock manager on it. The manager owns the engine from then on. */
export async function openLockManager(
  given: Engine,
  options: ConnectOptions = {},
  jobs: JobOperations = NO_JOBS,
): Promise<LockManager> {
  checkObject(options, [...LEASE_OPTIONS, "lazy", "onDeadlock", "accept"]);
  const { lazy, accept, ...defaults } = options;
  for (const check of acceptedRisks(accept)) given.accepted?.add(check);
  checkOnDeadlock(defaults.onDeadlock);
  const storeWaitMs = checkStoreWait(defaults.storeWaitMs);
  const engine = new ManagedEngine(given);
  await (flag("lazy", lazy) ? detached(() => given.prepare?.()) : openEngine(engine, storeWaitMs));
  try {
    checkLease({}, defaults, engine.traits);
    return new EngineLockManager(engine, defaults, jobs);
  } catch (error) {
    await engine.close();
    throw error;
  }
}
