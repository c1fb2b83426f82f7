/** Public options and their validation. */
import type { AcceptOptions } from "../../config/accept.ts";
import { ConfigError, NotSupportedError } from "../../runtime/errors.ts";
import { refuseGenerator } from "../../runtime/generator.ts";
import { VERSION } from "../../runtime/version.ts";
import type { Client, Engine, RequestSpec, Traits } from "../contract/engine.ts";
import { checkKnown } from "../../config/known-options.ts";
import { MAX_LABEL_LENGTH } from "../contract/client.ts";
import { nameProblem } from "../contract/name.ts";
import type { LockMode } from "../contract/queue.ts";
import { withLabel } from "./codec.ts";
import type { CallProgress } from "../outage/call-progress.ts";
import { defaultStoreWaitMs, MIN_STORE_WAIT_MS, SHORT_STORE_WAIT_MS, type WaitLimits } from "../outage/wait-limits.ts";

export interface LeaseOptions {
  /**
   * The lease in milliseconds: how long the lock outlives a crashed holder. Renewed after each third. Default: 30,000.
   * Range: 100 to 86,400,000, rounded up. Has no effect on session engines.
   */
  ttlMs?: number | undefined;
  /**
   * Keeps the name reserved for this many milliseconds after the grant, even after a release or a crash. Default: 0.
   * Maximum: 86,400,000. Requires `traits.minHold`.
   */
  minHoldMs?: number | undefined;
  /**
   * Ends the lock (reason "max-hold") this many milliseconds after the caller received it. The name stays reserved
   * until the release, but for at most as long again, or until the lease expires. Must exceed `graceMs`. Default: no limit.
   */
  maxHoldMs?: number | undefined;
  /** Aborts the lock's signal this many milliseconds before the deadline. Default: 0. Maximum: half of `ttlMs`. */
  graceMs?: number | undefined;
  /**
   * Identifies the holder in `query()`, `holdfast ls` and timeout errors. It is truncated to 100 characters. Default:
   * the environment variable HOLDFAST_LABEL, or host and pid.
   */
  label?: string | undefined;
  /**
   * How long a call waits for an unavailable store, in milliseconds. A request retries for this long, and then rejects
   * with `EngineUnavailableError`. A release is awaited for this long, and then continues in the background. It does
   * not limit the wait for a busy lock, a holder's renewals or `lead`. Values below 250 count as 250. Default: two
   * minutes for a request that waits, or longer with a long lease or `waitMs`; 4,000 for one that does not, and for a
   * release; no retries for `connect`. A response to any request of the same manager restarts the count, and a recovery
   * pause does not count toward the default of a request that waits.
   */
  storeWaitMs?: number | undefined;
}

export interface DeadlockOptions {
  /**
   * What a nested request does when it is part of a deadlock. "warn" emits a process warning and continues to wait.
   * "reject" lets it be rejected with `DeadlockError`, which happens to one request of each cycle. Default: "reject",
   * except for a callback that requests its own lock, as an event listener may do legitimately.
   */
  onDeadlock?: "warn" | "reject" | undefined;
}

/** The options that a manager or a recipe applies to each request. */
export interface RequestDefaults extends LeaseOptions, DeadlockOptions {}

export interface ConnectOptions extends LeaseOptions, DeadlockOptions, AcceptOptions {
  /**
   * Connect on first use, so that the application can start while the store is down. Until the store is reachable, each
   * call tries to connect, and waits or rejects as in any other outage. Default: false.
   */
  lazy?: boolean | undefined;
  /**
   * How often a manager with schedules polls for the requests of `triggerJob`: from 10 ms to 12 hours, or 0 for never.
   * It overrides the URL parameter of the same name. Default: 5,000, or 0 on Neon and Upstash.
   */
  triggerPollMs?: number | undefined;
}

export interface TryOptions extends LeaseOptions {
  /** "exclusive" (the default) or "shared". */
  mode?: LockMode | undefined;
}

export interface AcquireOptions extends TryOptions, DeadlockOptions {
  /**
   * Rejects with `LockTimeoutError` after this many milliseconds; 0 makes one attempt. The error is
   * `EngineUnavailableError` instead if the store is unavailable, has not responded by then, or has only just
   * resumed. Default: no timeout.
   */
  waitMs?: number | undefined;
  /** Withdraws the request while it is pending; ignored once granted. */
  signal?: AbortSignal | undefined;
}

export interface RequestOptions extends AcquireOptions {
  /** Calls the callback with null instead of waiting for a busy lock. */
  ifAvailable?: boolean | undefined;
  /** Revokes all holders and goes to the front of the queue. They may still be running, so use fencing tokens. */
  steal?: boolean | undefined;
}

export interface WeightOptions {
  /**
   * How many permits the request occupies: an integer from 1 to `permits`. They are granted and released together. A
   * weight above 1 requires `traits.weights`. Default: 1.
   */
  weight?: number | undefined;
}

export interface CloseOptions {
  /**
   * How long held locks and running callbacks may take to finish, in milliseconds. Maximum: 86,400,000. Default: 7,000
   * of real time. A lock that outlasts it stays reserved, except that 0 releases the locks that have no callback.
   * Signals abort (reason "closing") when a tenth of it is left, or the lock's `graceMs` if that is longer. A leader's
   * signal aborts immediately.
   */
  finishMs?: number | undefined;
}

export interface RenewOptions {
  /**
   * The new lease length in milliseconds: 100 to 86,400,000, and at least twice `graceMs`. A failed renewal leaves the
   * length unchanged; that includes a shorter lease whose confirmation takes over two thirds of it. The store never
   * shortens a lease, so after a crash an earlier, longer lease still applies. Default: unchanged.
   */
  ttlMs?: number | undefined;
}

/**
 * The key of an option for a request that is one step of a longer call. Its value is that call's `waitMs`, which selects
 * the default `storeWaitMs`.
 */
export const CALL_WAIT_MS: unique symbol = Symbol.for(`holdfast.callWaitMs@${VERSION}`);

/** Marks a request that does not wait for its lock, but outlasts a pause of the store, because nothing would repeat it. */
export const IS_SCHEDULED: unique symbol = Symbol.for(`holdfast.isScheduled@${VERSION}`);

/** See `RequestSpec.skipsPause`. */
export const SKIPS_PAUSE: unique symbol = Symbol.for(`holdfast.skipsPause@${VERSION}`);

/** See `ResolvedRequest.isSharedLoad`. */
export const IS_SHARED_LOAD: unique symbol = Symbol.for(`holdfast.isSharedLoad@${VERSION}`);

export interface StepOptions extends RequestOptions {
  readonly [IS_SHARED_LOAD]?: boolean;
  readonly [SKIPS_PAUSE]?: boolean;
  readonly [IS_SCHEDULED]?: boolean;
  readonly [CALL_WAIT_MS]?: number;
}

/**
 * A validated request: the `RequestSpec` except for what is decided when it is sent, and how the manager waits for it.
 */
export interface ResolvedRequest extends Omit<RequestSpec, "wait" | "isInner" | "storeWaitMs"> {
  readonly maxHoldMs: number;
  readonly limits: WaitLimits;
  readonly signal: AbortSignal | undefined;
  readonly ifAvailable: boolean;
  readonly isElection: boolean;
  readonly isInSet?: boolean;
  /** For a nested request: the holds of the callbacks around it. */
  readonly enclosing?: readonly object[];
  /** A step of `singleFlight`. Other callers share it, so it survives the loss of its owner's locks. */
  readonly isSharedLoad?: boolean | undefined;
  readonly onDeadlock: DeadlockOptions["onDeadlock"];
  /** Shared by all steps of the call. */
  readonly progress: CallProgress;
}

export const LEASE_OPTIONS: readonly string[] = ["ttlMs", "minHoldMs", "maxHoldMs", "graceMs", "label", "storeWaitMs"];
const TRY_OPTIONS: readonly string[] = [...LEASE_OPTIONS, "mode"];
export const ACQUIRE_OPTIONS: readonly string[] = [...TRY_OPTIONS, "waitMs", "signal", "onDeadlock"];
export const REQUEST_OPTIONS: readonly string[] = [...ACQUIRE_OPTIONS, "ifAvailable", "steal"];

const DEFAULT_TTL_MS = 30_000;
const MIN_TTL_MS = 100;
export const MAX_TTL_MS = 86_400_000;

/** Checks `name`. Throws `TypeError`, `NotSupportedError` or `ConfigError`. */
export function checkName(name: unknown): asserts name is string {
  if (Array.isArray(name)) throw new TypeError("a lock name must be a string; acquireAll takes an array of names");
  if (typeof name !== "string") throw new TypeError(`a lock name must be a string; received ${describe(name)}`);
  if (name.startsWith("-")) throw new NotSupportedError("a lock name must not start with '-'");
  const problem = nameProblem(name);
  if (problem !== undefined) throw new ConfigError(problem);
}

/**
 * Checks the name, and the options against each other and the engine. Throws `TypeError`, `NotSupportedError` or
 * `ConfigError`.
 */
export function checkRequest(
  name: string,
  given: StepOptions,
  defaults: RequestDefaults,
  { traits, maxTtlMs }: Pick<Engine, "traits" | "maxTtlMs">,
  client: Client,
  progress: CallProgress,
): ResolvedRequest {
  checkName(name);
  const { signal } = given;
  const mode: unknown = given.mode === undefined ? "exclusive" : given.mode;
  if (mode !== "exclusive" && mode !== "shared") {
    throw new TypeError(`mode must be "exclusive" or "shared"`);
  }
  checkSignal(signal);
  const ifAvailable = flag("ifAvailable", given.ifAvailable);
  const steal = flag("steal", given.steal);
  checkCombination(given, mode, ifAvailable, steal);
  if (steal && !traits.steal)
    throw new NotSupportedError(`the ${traits.engine} engine does not support steal. Use evict() to remove a holder.`);
  if (mode === "shared" && !traits.shared) {
    throw new NotSupportedError(`the ${traits.engine} engine, as configured, supports exclusive locks only`);
  }
  const limit = mode === "exclusive" ? 1 : Infinity;
  checkWait(given.waitMs);
  const { ttlMs, minHoldMs, maxHoldMs, graceMs, label } = checkLease(given, defaults, traits);
  const onDeadlock = checkOnDeadlock(given.onDeadlock === undefined ? defaults.onDeadlock : given.onDeadlock);
  const storeWaitMs = checkStoreWait(given.storeWaitMs === undefined ? defaults.storeWaitMs : given.storeWaitMs);
  const { waitMs = Infinity } = given;
  const callWaitMs = given[CALL_WAIT_MS] ?? (ifAvailable || steal ? 0 : waitMs);
  const limits = {
    waitMs,
    storeWaitMs: storeWaitMs ?? defaultStoreWaitMs(callWaitMs, maxTtlMs ?? ttlMs),
    outlastsRecovery: storeWaitMs === undefined && (callWaitMs > 0 || given[IS_SCHEDULED] === true),
    releaseWaitMs: storeWaitMs ?? SHORT_STORE_WAIT_MS,
  };
  // oxfmt-ignore
  return {
    name, mode, limit, weight: undefined, ttlMs, minHoldMs, maxHoldMs, graceMs, steal, client: withLabel(client, label),
    value: undefined, signal, ifAvailable, isElection: false, onDeadlock, progress, limits, skipsPause: given[SKIPS_PAUSE],
    isSharedLoad: given[IS_SHARED_LOAD],
  };
}

/** The part of a request that an engine receives. The type makes it an error to omit an optional field. */
export function specOf(
  request: ResolvedRequest,
  wait: boolean,
  isInner: boolean,
): RequestSpec & Record<keyof RequestSpec, unknown> {
  const { name, mode, limit, weight, ttlMs, graceMs, minHoldMs, maxHoldMs, steal, client, value, progress } = request;
  const {
    limits: { storeWaitMs },
    skipsPause,
  } = request;
  // oxfmt-ignore
  return { name, mode, limit, weight, ttlMs, graceMs, minHoldMs, maxHoldMs, steal, client, value, progress, wait, isInner, storeWaitMs, skipsPause };
}

function checkCombination(given: RequestOptions, mode: LockMode, ifAvailable: boolean, steal: boolean): void {
  if (steal && ifAvailable) throw new NotSupportedError("steal and ifAvailable cannot be combined");
  if (steal && mode === "shared") throw new NotSupportedError("steal requires an exclusive lock");
  if (!steal && !ifAvailable) return;
  const option = steal ? "steal" : "ifAvailable";
  if (given.signal !== undefined) throw new NotSupportedError(`signal and ${option} cannot be combined`);
  if (given.waitMs !== undefined) throw new NotSupportedError(`waitMs and ${option} cannot be combined`);
}

/** Returns the weight if it is above 1. Throws `TypeError`, `ConfigError` or `NotSupportedError`. */
export function checkWeight(weight: unknown, permits: number, traits: Traits): number | undefined {
  if (weight === undefined || weight === 1) return undefined;
  if (typeof weight !== "number") throw new TypeError(`weight must be a number; received ${describe(weight)}`);
  if (!Number.isInteger(weight) || weight < 1 || weight > permits) {
    throw new ConfigError(`weight must be an integer between 1 and permits (${permits}); received ${weight}`);
  }
  if (traits.weights !== true) {
    throw new NotSupportedError(
      `the ${traits.engine} engine, as configured, does not support a weight above 1. If its schema is outdated, upgrade it and connect again.`,
    );
  }
  return weight;
}

/** Null stands for no options, as in Web Locks. Throws `TypeError` or `ConfigError`. */
export function checkObject(options: unknown, known: readonly string[]): void {
  if (typeof options !== "object") throw new TypeError(`options must be an object; received ${describe(options)}`);
  if (options !== null && "weight" in options && options.weight !== undefined) {
    throw new ConfigError("weight applies only to a semaphore's requests. Use locks.semaphore(name, { permits }).");
  }
  checkKnown(options, known);
}

/** Validates the options of `acquire`. */
export function forWait(options: AcquireOptions | null): AcquireOptions {
  checkObject(options, ACQUIRE_OPTIONS);
  return options ?? {};
}

/** Validates the options of `tryAcquire`. */
export function forAttempt(options: TryOptions | null): RequestOptions {
  checkObject(options, TRY_OPTIONS);
  return { ...options, ifAvailable: true };
}

/** Fills the undefined options of `given` from `defaults`. */
export function filled<Options extends object>(defaults: Options, given: Options): Options {
  const entries = Object.entries(given).filter(([, value]) => value !== undefined);
  return { ...defaults, ...Object.fromEntries(entries) };
}

/** The two forms of `request`: with and without options. */
export function callbackOf<T, Lock>(
  first: RequestOptions | null | undefined | ((lock: Lock) => T),
  second: ((lock: Lock) => T) | undefined,
): { readonly options: RequestOptions; readonly run: (lock: Lock | null) => T } {
  const callback: unknown = typeof first === "function" ? first : second;
  if (typeof callback !== "function") throw new TypeError("request requires a callback");
  refuseGenerator(callback);
  if (typeof first === "function" && second !== undefined) throw new TypeError("options must precede the callback");
  const options = typeof first === "function" ? {} : (first ?? {});
  checkObject(options, REQUEST_OPTIONS);
  return { options, run: callback as (lock: Lock | null) => T };
}

/**
 * Returns the new length of the lease, if it is to change. Throws `TypeError`, `ConfigError` or `NotSupportedError`.
 */
export function checkRenewal(options: RenewOptions, graceMs: number, hasLease: boolean): number | undefined {
  const ttlMs = checkTtl(options);
  if (ttlMs === undefined) return undefined;
  checkGraceOf(ttlMs, graceMs);
  if (!hasLease)
    throw new NotSupportedError("ttlMs cannot be changed: this engine uses the session timeout as the lease");
  return ttlMs;
}

/** Throws `NotSupportedError`. */
export function checkHandOver(traits: Traits): void {
  if (traits.handOver) return;
  throw new NotSupportedError(`the ${traits.engine} engine does not support handOver and takeOver`);
}

/** Returns `ttlMs` in whole milliseconds, if it was given. Throws `TypeError` or `ConfigError`. */
export function checkTtl(options: RenewOptions): number | undefined {
  checkObject(options, ["ttlMs"]);
  if (options?.ttlMs === undefined) return undefined;
  return Math.ceil(between("ttlMs", options.ttlMs, MIN_TTL_MS, MAX_TTL_MS));
}

function checkGraceOf(ttlMs: number, graceMs: number): void {
  if (graceMs <= ttlMs / 2) return;
  throw new ConfigError(`graceMs (${graceMs}) must be at most half of ttlMs (${ttlMs}), to leave time for renewals`);
}

type Leasing = Pick<ResolvedRequest, "ttlMs" | "minHoldMs" | "maxHoldMs" | "graceMs"> & Pick<LeaseOptions, "label">;

/** Checks lease options alone; `connect` does so with its defaults. */
export function checkLease(given: LeaseOptions, defaults: LeaseOptions, traits: Traits): Leasing {
  // Whole milliseconds: 1000 / 3 is a reasonable ttlMs, but not every server takes fractions.
  const ttlMs = Math.ceil(
    between("ttlMs", firstGiven(given.ttlMs, defaults.ttlMs, DEFAULT_TTL_MS), MIN_TTL_MS, MAX_TTL_MS),
  );
  const minHoldMs = Math.ceil(between("minHoldMs", firstGiven(given.minHoldMs, defaults.minHoldMs, 0), 0, MAX_TTL_MS));
  const graceMs = Math.floor(between("graceMs", firstGiven(given.graceMs, defaults.graceMs, 0), 0, MAX_TTL_MS));
  const maxHoldMs = between("maxHoldMs", firstGiven(given.maxHoldMs, defaults.maxHoldMs, Infinity), 1, Infinity);
  if (maxHoldMs <= graceMs) {
    throw new ConfigError(
      `maxHoldMs (${maxHoldMs}) must be greater than graceMs (${graceMs}), or the signal would abort immediately`,
    );
  }
  checkGraceOf(ttlMs, graceMs);
  if (minHoldMs > 0 && !traits.minHold) {
    throw new NotSupportedError(`the ${traits.engine} engine does not support minHoldMs`);
  }
  return { ttlMs, minHoldMs, maxHoldMs, graceMs, label: checkLabel(given.label ?? defaults.label) };
}

/** Throws `TypeError` or `ConfigError`. */
export function checkLabel(label: unknown): string | undefined {
  if (label === undefined) return undefined;
  if (typeof label !== "string") throw new TypeError(`label must be a string; received type ${typeof label}`);
  if (label === "") throw new ConfigError("label must not be empty. Omit it to use the host and pid.");
  // A label is often built from request data, and is only displayed, so its content must not fail the request.
  if (label.length <= MAX_LABEL_LENGTH) return label.toWellFormed();
  const start = label.slice(0, MAX_LABEL_LENGTH - 1).replace(/\p{Surrogate}$/u, "");
  return `${start.toWellFormed()}…`;
}

/** For `evict`. Throws `TypeError` or `ConfigError`. */
export function checkGrace(options: { readonly graceMs?: number | undefined }): number | undefined {
  checkObject(options, ["graceMs"]);
  if (options?.graceMs === undefined) return undefined;
  return Math.ceil(between("graceMs", options.graceMs, 0, MAX_TTL_MS));
}

/** For `close`. Throws `TypeError` or `ConfigError`. */
export function checkFinish(options: CloseOptions): number | undefined {
  checkObject(options, ["finishMs"]);
  const { finishMs } = options ?? {};
  return finishMs === undefined ? undefined : between("finishMs", finishMs, 0, MAX_TTL_MS);
}

export function checkOnDeadlock(policy: unknown): DeadlockOptions["onDeadlock"] {
  if (policy === undefined || policy === "warn" || policy === "reject") return policy;
  throw new TypeError(`onDeadlock must be "warn" or "reject"`);
}

export function checkSignal(signal: unknown): void {
  if (signal === undefined || signal instanceof AbortSignal) return;
  throw new TypeError(`signal must be an AbortSignal; received ${describe(signal)}`);
}

export function checkWait(waitMs: number | undefined): void {
  if (waitMs !== undefined) between("waitMs", waitMs, 0, Infinity);
}

export function checkStoreWait(storeWaitMs: number | undefined): number | undefined {
  if (storeWaitMs === undefined) return undefined;
  return Math.max(MIN_STORE_WAIT_MS, Math.ceil(between("storeWaitMs", storeWaitMs, 0, Infinity)));
}

export function flag(option: string, value: unknown): boolean {
  if (value !== undefined && typeof value !== "boolean") {
    throw new TypeError(`${option} must be true or false; received ${describe(value)}`);
  }
  return value ?? false;
}

/** Unlike `??`, this keeps null, so that validation rejects it. */
function firstGiven(given: number | undefined, usual: number | undefined, otherwise: number): number {
  if (given !== undefined) return given;
  return usual === undefined ? otherwise : usual;
}

export function between(option: string, value: unknown, least: number, most: number): number {
  if (typeof value !== "number") {
    throw new TypeError(`${option} must be a number of milliseconds; received ${describe(value)}`);
  }
  if (!(value >= least && value <= most)) {
    throw new ConfigError(
      `${option} must be between ${least} and ${most}; received ${value}. The value is in milliseconds.`,
    );
  }
  return value;
}

/** Never includes the content of a string or an object: a misplaced argument may be a URL with a password. */
export function describe(value: unknown): string {
  if (typeof value === "number" || typeof value === "boolean" || value === null || value === undefined)
    return String(value);
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}
