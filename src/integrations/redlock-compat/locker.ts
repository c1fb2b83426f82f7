/**
 * The locking behind both interfaces. A lock has up to two layers, always taken in this order: a Holdfast lock, which
 * provides the queue and the fencing tokens, and the legacy keys, which exclude processes that still run `redlock`.
 */
import { hostname } from "node:os";
import { acceptedRisks } from "../../config/accept.ts";
import { isEndedOutage } from "../../core/contract/wait-policy.ts";
import { type CallbackCall, FOR_CALLBACK } from "../../core/locks/recipes/lock-set.ts";
import { systemClock, type Timer } from "../../runtime/clock.ts";
import { isRetryable, temporaryConditionOf } from "../../runtime/temporary-condition.ts";
import { ConfigError, type HoldfastError, type LockLostError, type LockManager } from "../../index.ts";
import { acquireAll } from "./acquire-all.ts";
import { type ExecutionResult, type ExecutionStats, noQuorum, resourceLocked, ResourceLockedError } from "./errors.ts";
import { FailureStreak } from "./failure-streak.ts";
import {
  checkDatabase,
  checkDuration,
  type Client,
  digest,
  type Key,
  keysOf,
  lockNameOf,
  type Options,
  type Settings,
} from "./input.ts";
import { checkEviction, findDataKey, refuseSeveralSlots } from "./legacy-key-checks.ts";
import { emptyStats, type LegacyKeysOptions, type ScriptName, vote } from "./legacy-keys.ts";
import { ClientSource, FunctionSource, type ManagerSource } from "./managers.ts";
import { Reservations } from "./reservations.ts";
import { RetryWindow } from "./retry-window.ts";
import { leaseFor, TimedLock } from "./timed-lock.ts";

/** Redis clients as for `redlock`, a lock manager of any engine, or a function that connects to one. */
export type Target = Iterable<Client> | LockManager | (() => Promise<LockManager>);

/** An acquired lock. */
export interface Claim {
  readonly keys: readonly Key[];
  readonly value: string;
  /** Present for `using`, whose attempts end when an enclosing lock is lost. */
  readonly call?: CallbackCall | undefined;
  /** Absent if only the legacy keys are held, or if the lock was rebuilt from its value. */
  timed?: TimedLock | undefined;
  /** Whether reservations stand in for the Holdfast layer. */
  isReserved?: boolean;
  /** The fencing tokens of the reservations, by lock name. */
  reservedTokens?: ReadonlyMap<string, bigint> | undefined;
  /** The search for a data key, which starts when the legacy keys are first refused. */
  dataKey?: Promise<Error | undefined>;
  /** Called when the Holdfast layer expires. */
  expired?: () => void;
}

export interface Term extends ExecutionResult {
  readonly expiration: number;
}

/** The legacy keys can carry a lock alone, so an outage of the engine is not worth a long wait. */
const LEGACY_STORE_WAIT_MS = 4_000;

type Resolved = Required<Settings>;

export class Locker {
  /** Empty for a lock manager. */
  readonly clients: readonly Client[];
  readonly #source: ManagerSource;
  readonly #legacy: LegacyKeysOptions | undefined;
  readonly #reservations: Reservations | undefined;
  readonly #report: (error: Error) => void;

  constructor(target: Target, options: Options | null | undefined, hooks: Omit<LegacyKeysOptions, "clients">) {
    this.#report = hooks.report;
    if (typeof target === "function" || isManager(target)) {
      this.clients = [];
      this.#source = new FunctionSource(target);
      return;
    }
    this.clients = typeof target?.[Symbol.iterator] === "function" ? [...new Set(target)] : [];
    const [first, ...others] = this.clients;
    if (first === undefined || this.clients.some((client) => Object(client) !== client)) {
      throw new TypeError(
        `Redlock must be instantiated with at least one redis ${hooks.usesCallbacks ? "server" : "client"}.`,
      );
    }
    checkDatabase(options, this.clients);
    const { legacyKeys = true, maxTtlMs, evictionProtection } = options ?? {};
    if (typeof legacyKeys !== "boolean")
      throw new TypeError(`legacyKeys must be true or false; received ${typeof legacyKeys}.`);
    if (evictionProtection !== undefined && typeof evictionProtection !== "boolean")
      throw new TypeError(`evictionProtection must be true or false; received ${typeof evictionProtection}.`);
    const accepted = acceptedRisks(options?.accept);
    this.#source = ClientSource.for([first, ...others], {
      legacyKeys,
      maxTtlMs,
      evictionProtection,
      accept: [...accepted],
    });
    if (!legacyKeys) return;
    this.#legacy = { ...hooks, clients: this.clients, accepted };
    this.#reservations = new Reservations(this.#legacy);
  }

  get hasLegacyKeys(): boolean {
    return this.#legacy !== undefined;
  }

  /** With `isScoped`, the Holdfast layer is renewed until it is released. */
  async acquire(
    resources: unknown,
    duration: number,
    settings: Resolved,
    isScoped = false,
  ): Promise<Term & { claim: Claim }> {
    checkDuration(duration);
    const value = Buffer.from(systemClock.randomBytes(16)).toString("hex");
    const claim: Claim = { keys: keysOf(resources), value, call: isScoped ? {} : undefined };
    const { retryDelay, retryJitter } = settings;
    const window = new RetryWindow(settings, this.clients.length > 0 ? retryDelay : retryDelay + retryJitter);
    const failures = new FailureStreak();
    try {
      for (;;) {
        const outcome = await this.#attempt(claim, duration, settings, window, failures);
        if (typeof outcome === "number") {
          const expiration = isScoped ? outcome : this.#expire(claim, duration, outcome);
          return { claim, expiration, attempts: window.attempts };
        }
        const turnMs = this.#remainingTurnMs(failures);
        const keepsTurn = claim.timed !== undefined && turnMs > 0;
        if (!keepsTurn) void claim.timed?.release();
        await window.retry(outcome, keepsTurn ? turnMs : Infinity);
      }
    } catch (error) {
      // The caller may retry at once, and must not find its own lock in the way.
      const released = claim.timed?.release();
      const { cause } = error as Error;
      if (!(cause instanceof ResourceLockedError)) throw error;
      const [dataKey] = await Promise.all([claim.dataKey, released]);
      // Programs match the messages of both errors, so the explanation goes one level deeper.
      if (dataKey !== undefined) cause.cause = dataKey;
      throw error;
    }
  }

  async extend(claim: Claim, duration: number, settings: Resolved): Promise<Term> {
    checkDuration(duration);
    const { timed } = claim;
    try {
      if (this.#legacy === undefined && timed === undefined && claim.keys.length > 0) {
        throw new Error("without legacyKeys, only the original Lock object can be extended");
      }
      if (!this.#isCarriedByKeys(claim)) await timed?.renew(duration);
    } catch (error) {
      throw noQuorum([this.#stats(error as Error)], error);
    }
    const { attempts, expiration } = await this.extendKeys(claim, duration, settings).catch((error: Error) => {
      if (error.cause instanceof ResourceLockedError) void timed?.release();
      throw error;
    });
    // The previous term may have ended while the keys were being extended.
    if (timed?.held.isHeld() === false && !this.#isCarriedByKeys(claim)) {
      void this.#removeKeys(claim);
      throw noQuorum(attempts, timed.held.signal.reason);
    }
    return { attempts, expiration: this.#expire(claim, duration, expiration) };
  }

  async extendKeys(claim: Claim, duration: number, settings: Resolved): Promise<Term> {
    const expiration = expirationOf(duration, settings);
    const { attempts } = await this.#update("extendScript", claim, [claim.value, String(duration)], settings);
    claim.isReserved ||= this.#isCarriedByKeys(claim);
    const error = claim.isReserved ? await this.#reservations?.extend(claim.keys, claim.value, duration) : undefined;
    if (error !== undefined) throw noQuorum(attempts, error);
    return { attempts, expiration };
  }

  async release(claim: Claim, settings: Resolved): Promise<ExecutionResult> {
    const { timed } = claim;
    let wasHeld = timed?.held.isHeld() ?? false;
    // A lock that was rebuilt from its value may have reservations too.
    const unreserved =
      timed === undefined || claim.isReserved === true
        ? this.#reservations?.release(claim.keys, claim.value)
        : undefined;
    // The keys go first, so that the next holder of the Holdfast layer finds them free.
    const result = await this.#update("releaseScript", claim, [claim.value], settings).catch(async (error: Error) => {
      const released = timed?.release();
      if (error.cause instanceof ResourceLockedError) await released;
      throw error;
    });
    await unreserved;
    if (timed !== undefined) await timed.release();
    else if (claim.isReserved !== true) wasHeld = await this.#evict(claim).catch(() => false);
    if (wasHeld || this.#legacy !== undefined) return result;
    const error = resourceLocked(0, claim.keys.length);
    throw noQuorum([this.#stats(error)], error);
  }

  async quit(): Promise<unknown[]> {
    await this.#source.quit();
    return await Promise.all(this.clients.map(async (client) => await (client as Client & { quit(): unknown }).quit()));
  }

  /** The clients' streak counts too. Otherwise each new call on failing clients would delay the queue again. */
  #remainingTurnMs({ toleratedMs }: FailureStreak): number {
    return toleratedMs === Infinity ? Infinity : Math.min(toleratedMs, this.#source.failures.toleratedMs);
  }

  /** Resolves to the expiration, or to the reason for a retry. It reuses a Holdfast layer that is still held. */
  async #attempt(
    claim: Claim,
    duration: number,
    settings: Resolved,
    window: RetryWindow,
    failures: FailureStreak,
  ): Promise<number | Error> {
    const { keys, value } = claim;
    try {
      // A new request reports the loss of an enclosing lock.
      const hasLostEnclosing = claim.call?.requires?.some(({ loss }) => loss !== undefined);
      if (hasLostEnclosing || !claim.timed?.held.isHeld()) {
        void claim.timed?.release();
        claim.timed = await this.#hold(claim, duration, window);
      }
      await claim.timed?.refresh(duration);
    } catch (failure) {
      const { code } = failure as HoldfastError;
      // As in `redlock`, a replica or a switchover is retried like any other failure of the clients.
      const isSwitchover = this.#legacy !== undefined && temporaryConditionOf(failure) === "read-only";
      if (failure instanceof TypeError || (code === "CONFIG" && !isSwitchover) || code === "NOT_SUPPORTED")
        throw failure;
      if (code === "LOCK_LOST" && (failure as LockLostError).reason === "enclosing-lost") throw failure;
      const isBusy = code === "LOCK_TIMEOUT" || code === "LOCK_LOST";
      const error = isBusy ? resourceLocked(0, keys.length, { cause: failure }) : (failure as Error);
      this.#report(error);
      if (code === "LOCK_TIMEOUT") window.waited(Infinity, () => this.#stats(error));
      window.record(this.#stats(error));
      if (this.clients.length === 0 && !isBusy) throw noQuorum(window.attempts, error);
      return error;
    }
    const expiration = expirationOf(duration, settings);
    if (this.#legacy === undefined) {
      window.record(this.#stats());
      return expiration;
    }
    const voted = await vote(this.#legacy, "acquireScript", keys, [value, String(duration)]);
    refuseSeveralSlots(voted.error);
    if (voted.error === undefined && claim.timed !== undefined) checkEviction(this.#legacy, keys);
    if (voted.error instanceof ResourceLockedError) claim.dataKey ??= findDataKey(this.#legacy, voted.decidedBy, keys);
    const refusal =
      voted.error === undefined && claim.timed === undefined ? await this.#reserve(claim, duration) : undefined;
    if (refusal !== undefined) this.#report(refusal);
    window.record(refusal === undefined ? voted.stats : this.#stats(refusal));
    const error = voted.error ?? refusal;
    failures.record(error);
    this.#source.failures.record(error);
    if (error === undefined && expiration > systemClock.wallMs() && claim.timed?.held.isHeld() !== false)
      return expiration;
    void this.#removeKeys(claim);
    if (error instanceof ConfigError) throw error;
    return error ?? new Error(`the lock expired while it was being acquired; its duration is ${duration} ms`);
  }

  /** Resolves to undefined if the engine cannot run. */
  async #hold({ keys, value, call }: Claim, duration: number, window: RetryWindow): Promise<TimedLock | undefined> {
    if (keys.length === 0) return undefined;
    const source = this.#source;
    const done = source.retain();
    let startMs: number | undefined = systemClock.monotonicMs();
    let failure: Error | undefined;
    let isOpen = false;
    const starting = new AbortController();
    let watch: Timer | undefined;
    // The engine starts new nodes only when all are reachable, and `redlock` needs only a majority.
    const watchNodes = (): void => {
      if (source.startup === "new") starting.abort(new ConfigError("the nodes are new, and may not vote yet"));
      else watch = systemClock.after(100, watchNodes);
    };
    try {
      const locks = await this.#open(keys, value);
      isOpen = true;
      startMs = systemClock.monotonicMs();
      if (this.#legacy !== undefined && this.clients.length > 1 && !source.hasGranted) watchNodes();
      starting.signal.throwIfAborted();
      const held = await acquireAll(locks, keys.map(lockNameOf), {
        waitMs: window.remainingMs,
        storeWaitMs: this.#legacy && LEGACY_STORE_WAIT_MS,
        ttlMs: leaseFor(duration, source.maxLeaseMs),
        signal: watch && starting.signal,
        label: this.clients.length > 0 ? labelOf(value) : undefined,
        [FOR_CALLBACK]: call,
      });
      source.hasGranted = true;
      return new TimedLock(held, locks.traits.lease === "lease" ? source.maxLeaseMs : undefined, done);
    } catch (error) {
      done();
      const { code, message } = error as HoldfastError;
      if (code !== "LOCK_TIMEOUT") failure = error as Error;
      const mayFallBack = (): boolean => this.#mayFallBack(error as HoldfastError, isOpen);
      if (code === "ENGINE_UNAVAILABLE" && isOpen && mayFallBack()) await source.flush();
      // The engine may have granted another lock meanwhile.
      if (!mayFallBack()) throw error;
      source.warnOfFallback(message);
      // Like a successful connection, this uses up no retries.
      if (code === "CONFIG" && !isOpen) startMs = undefined;
      return undefined;
    } finally {
      watch?.cancel();
      if (startMs !== undefined)
        window.waited(systemClock.monotonicMs() - startMs, () =>
          this.#stats(failure ?? resourceLocked(0, keys.length)),
        );
    }
  }

  /** The fallback is for a setup that the engine cannot run on. It never replaces an engine that withholds grants. */
  #mayFallBack(error: HoldfastError, isOpen: boolean): boolean {
    const { hasGranted, startup } = this.#source;
    if (this.#legacy === undefined || hasGranted || startup === "restarted" || isEndedOutage(error)) return false;
    // These servers are as unsafe for the fallback. With several, it can do without the vote of a replica.
    const isUnsafe = temporaryConditionOf(error) === "read-only" || /accept=(eviction|recovery)/.test(error.message);
    if (isUnsafe && this.clients.length === 1) return false;
    if (error.code === "CONFIG" || startup === "new") return true;
    // The Redlock engine needs more than `redlock` does: connections of its own, and clocks that agree.
    return error.code === "ENGINE_UNAVAILABLE" && (!isOpen || this.clients.length > 1);
  }

  /**
   * The legacy keys alone would ignore the pause that follows an outage of one server. The engine's error therefore
   * counts only if the application's client has worked just before. Otherwise this rejects with that client's error.
   */
  async #open(keys: readonly Key[], value: string): Promise<LockManager> {
    try {
      return await this.#source.get();
    } catch (error) {
      if (this.#legacy === undefined || this.clients.length > 1 || !isRetryable(error)) throw error;
      // No key has this value yet, so nothing is deleted.
      const probe = await vote({ ...this.#legacy, report: () => {} }, "releaseScript", keys, [value]);
      if (probe.error !== undefined && !(probe.error instanceof ResourceLockedError)) throw probe.error;
      return await this.#source.get();
    }
  }

  #expire(claim: Claim, duration: number, expiration: number): number {
    if (claim.timed === undefined || this.#isCarriedByKeys(claim)) return expiration;
    const nowMs = systemClock.wallMs();
    return Math.floor(nowMs + claim.timed.expireAfter(duration, expiration - nowMs, () => claim.expired?.()));
  }

  /** A duration above the engine's longest lease outlasts a pause of the process through its legacy keys alone. */
  #isCarriedByKeys({ timed }: Claim): boolean {
    if (this.#legacy === undefined || timed === undefined || !timed.isRenewing || timed.held.isHeld()) return false;
    return (timed.held.signal.reason as LockLostError | undefined)?.reason !== "evicted";
  }

  /** Retries only if a client failed: a key that has expired does not come back. */
  async #update(script: ScriptName, { keys }: Claim, args: string[], settings: Resolved): Promise<ExecutionResult> {
    if (this.#legacy === undefined) return { attempts: [this.#stats()] };
    const window = new RetryWindow(settings);
    for (;;) {
      const { error, stats } = await vote(this.#legacy, script, keys, args);
      window.record(stats);
      if (error === undefined) return { attempts: window.attempts };
      if (error instanceof ResourceLockedError) throw noQuorum(window.attempts, error);
      await window.retry(error);
    }
  }

  async #reserve(claim: Claim, duration: number): Promise<Error | undefined> {
    claim.isReserved = true;
    const result = await this.#reservations?.create(claim.keys, claim.value, duration);
    if (result instanceof Error) return result;
    claim.reservedTokens = result;
    return undefined;
  }

  async #removeKeys(claim: Claim): Promise<void> {
    const { keys, value } = claim;
    if (claim.isReserved === true) void this.#reservations?.release(keys, value);
    claim.isReserved = false;
    if (this.#legacy !== undefined) await vote({ ...this.#legacy, report: () => {} }, "releaseScript", keys, [value]);
  }

  /**
   * Programs send `lock.value` to another process, which rebuilds the lock and releases it. The label identifies that
   * lock.
   */
  async #evict({ keys, value }: Claim): Promise<boolean> {
    const done = this.#source.retain();
    try {
      const locks = await this.#source.get();
      const evictions = keys.map(lockNameOf).map(async (name) => {
        const token = (await locks.query({ name })).held.find(({ label }) => label.endsWith(tagOf(value)))?.token;
        return typeof token === "bigint" && (await locks.evict(name, token, { graceMs: 0 }));
      });
      return (await Promise.all(evictions)).every(Boolean);
    } finally {
      done();
    }
  }

  /** An outcome of the Holdfast layer, attributed to every client. */
  #stats(error?: Error): Promise<ExecutionStats> {
    const stats = emptyStats(this.clients);
    for (const client of this.clients) {
      if (error === undefined) stats.votesFor.add(client);
      else stats.votesAgainst.set(client, error);
    }
    return Promise.resolve(stats);
  }
}

/**
 * The fencing token of each resource, under the name that the caller used. `get` throws `ConfigError` rather than return
 * undefined, which a hand-written comparison would let pass.
 */
export function tokensOf(claim: Claim | undefined): ReadonlyMap<string, bigint> {
  const byName = claim?.timed?.held.tokens ?? claim?.reservedTokens;
  const tokens = new Map<string, bigint>();
  for (const key of claim?.keys ?? []) {
    const token = byName?.get(lockNameOf(key));
    if (token !== undefined) tokens.set(String(key), token);
  }
  const get = (resource: unknown): bigint => {
    const token = Map.prototype.get.call(tokens, String(resource)) as bigint | undefined;
    if (token !== undefined) return token;
    throw new ConfigError(
      `the resource ${JSON.stringify(String(resource))} has no fencing token: ${whyNoToken(claim, resource)}`,
    );
  };
  return Object.defineProperty(tokens, "get", { value: get });
}

function whyNoToken(claim: Claim | undefined, resource: unknown): string {
  if (claim === undefined) return "only the Lock that was acquired has tokens, not one that was rebuilt from its value";
  if (!claim.keys.some((key) => String(key) === String(resource))) return "it is not one of this lock's resources";
  return "Holdfast's engine cannot run on these clients. The warning HOLDFAST_REDLOCK_FALLBACK names the cause.";
}

function isManager(target: unknown): target is LockManager {
  return typeof (target as Partial<LockManager> | undefined)?.acquireAll === "function";
}

function expirationOf(duration: number, { driftFactor }: Resolved): number {
  return systemClock.wallMs() + duration - Math.round(driftFactor * duration) - 2;
}

function labelOf(value: string): string {
  return (process.env["HOLDFAST_LABEL"] || `${hostname()}:${process.pid}`).slice(0, 80).toWellFormed() + tagOf(value);
}

function tagOf(value: string): string {
  return ` #${digest(value).slice(0, 16)}`;
}
