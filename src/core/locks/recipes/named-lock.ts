/** One lock by name, with defaults: the manager's methods without the name. Every recipe hands out this shape. */
import { ConfigError, NotSupportedError } from "../../../runtime/errors.ts";
import { promiseTry } from "../../../runtime/promise-try.ts";
import type { LockMode } from "../../contract/queue.ts";
import type { HeldLock } from "../holds/held-lock.ts";
import {
  ACQUIRE_OPTIONS,
  type AcquireOptions,
  callbackOf,
  checkName,
  checkObject,
  checkWeight,
  filled,
  forAttempt,
  forWait,
  type RequestDefaults,
  type RequestOptions,
  type TryOptions,
  type ResolvedRequest,
  type WeightOptions,
} from "../options.ts";
import { reenter } from "../manager/reentrancy.ts";
import { asHandle, type Requests } from "../manager/requests.ts";

/** The options of `acquire`, except `mode`. */
export type RecipeOptions = Omit<AcquireOptions, "mode">;

export interface MutexOptions extends RecipeOptions {
  /**
   * Lets a `request` inside a callback of the same mutex run under the existing hold. Ownership follows the async
   * context; see `LockManager.detach`. `acquire` and `tryAcquire` are never reentrant. Default: false.
   */
  reentrant?: boolean | undefined;
}

/** `Extra`: further options of every request. */
export interface NamedLock<Extra = unknown> {
  /** As `LockManager.request`, without the name. */
  request<T>(callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  request<T>(
    options: Omit<RequestOptions, "mode"> & Extra & { ifAvailable?: false | undefined },
    callback: (lock: HeldLock) => T,
  ): Promise<Awaited<T>>;
  request<T>(
    options: Omit<RequestOptions, "mode"> & Extra,
    callback: (lock: HeldLock | null) => T,
  ): Promise<Awaited<T>>;
  /** As `LockManager.acquire`, without the name. */
  acquire(options?: RecipeOptions & Extra): Promise<HeldLock>;
  /** As `LockManager.tryAcquire`, without the name. */
  tryAcquire(options?: Omit<TryOptions, "mode"> & Extra): Promise<HeldLock | null>;
}

/** An exclusive lock. */
export type Mutex = NamedLock;

/** The options that a recipe applies to all its requests. */
export interface Recipe {
  readonly mode: LockMode;
  /** The maximum number of concurrent holders; see `QueueRequest.limit`. */
  readonly limit: number;
  /** The default weight of a semaphore's requests. Other locks have none, and reject the option. */
  readonly weight?: number;
  readonly reentrant?: boolean;
  /** Refused inside a callback that holds the name in shared mode: it would wait for itself. */
  readonly notInsideShared?: boolean;
}

export class RecipeLock implements NamedLock {
  readonly #requests: Requests;
  readonly #name: string;
  readonly #recipe: Recipe;
  readonly #lease: RequestDefaults;
  readonly #wait: Pick<AcquireOptions, "waitMs" | "signal"> | undefined;

  constructor(requests: Requests, name: string, recipe: Recipe, defaults: RecipeOptions) {
    checkName(name);
    checkObject(defaults, ACQUIRE_OPTIONS);
    this.#requests = requests;
    this.#name = name;
    this.#recipe = recipe;
    const { mode, waitMs, signal, ...lease }: AcquireOptions = defaults ?? {};
    this.#lease = filled(requests.defaults, lease);
    this.#wait = waitMs === undefined && signal === undefined ? undefined : { waitMs, signal };
    // Wrong defaults show where they are written, not at the first request.
    this.#check({ mode }, recipe.weight);
  }

  request<T>(callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  request<T>(options: RequestOptions, callback: (lock: HeldLock) => T): Promise<Awaited<T>>;
  request<T>(
    first: RequestOptions | null | undefined | ((lock: HeldLock) => T),
    second?: (lock: HeldLock) => T,
  ): Promise<Awaited<T>> {
    return promiseTry(() => {
      const [others, weight] = this.#splitWeight(first);
      const { options, run } = callbackOf(others, second);
      const resolved = this.#checkRequest(options, weight);
      const { reentrant } = this.#recipe;
      const scope = reentrant ? this.#requests.nesting.entered(this.#name) : undefined;
      if (scope !== undefined) return reenter(this.#requests, scope, resolved, run);
      return this.#requests.scoped(resolved, run, reentrant);
    });
  }

  acquire(options: RecipeOptions = {}): Promise<HeldLock> {
    return promiseTry(() => {
      const [others, weight] = this.#splitWeight(options);
      return this.#requests.handle(this.#checkRequest(forWait(others), weight));
    });
  }

  tryAcquire(options: Omit<TryOptions, "mode"> = {}): Promise<HeldLock | null> {
    return promiseTry(() => {
      const [others, weight] = this.#splitWeight(options);
      return this.#requests.acquire(this.#checkRequest(forAttempt(others), weight), asHandle);
    });
  }

  /** Separates a semaphore's `weight` from the options that all locks have. */
  #splitWeight<Options>(options: Options): [others: Options, weight: unknown] {
    const weight = (options as WeightOptions | null | undefined)?.weight;
    if (weight === undefined || this.#recipe.weight === undefined) return [options, this.#recipe.weight];
    return [{ ...options, weight: undefined }, weight];
  }

  #check(given: RequestOptions, weight: unknown): ResolvedRequest {
    if (given.mode !== undefined) {
      throw new ConfigError("mode must not be set on a mutex, semaphore or read-write lock");
    }
    const { limit, mode } = this.#recipe;
    // A default waitMs or signal does not apply to a request that never waits. An explicit one is rejected.
    const waits = this.#wait !== undefined && !given.ifAvailable && !given.steal;
    const options = waits ? filled<RequestOptions>(this.#wait, given) : given;
    const resolved = this.#requests.check(this.#name, { ...options, mode }, this.#lease);
    return { ...resolved, limit, weight: checkWeight(weight, limit, this.#requests.engine.traits) };
  }

  /** Checks a request, not just defaults. */
  #checkRequest(given: RequestOptions, weight: unknown): ResolvedRequest {
    const resolved = this.#check(given, weight);
    const inside = this.#recipe.notInsideShared ? this.#requests.nesting.holding(this.#name) : undefined;
    if (inside?.hold.mode === "shared") {
      throw new NotSupportedError(
        `the write lock was requested inside a callback that holds the read lock on ${JSON.stringify(this.#name)}, which would deadlock. ` +
          "Return from the read callback, acquire the write lock, and read again.",
      );
    }
    return resolved;
  }
}
