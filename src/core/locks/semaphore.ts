/**
 * At most `permits` holders at once, each with a lease of its own. The number travels with each request, so it may be
 * changed while in use: the lowest `permits` among the holders and the newcomer applies.
 */
import { ConfigError, NotSupportedError } from "../../runtime/errors.ts";
import { type NamedLock, type RecipeOptions, RecipeLock } from "./named-lock.ts";
import { describe } from "./options.ts";
import type { Requests } from "./requests.ts";

export interface SemaphoreOptions extends RecipeOptions {
  /** The maximum number of concurrent holders: an integer from 1 to 1,000,000. */
  permits: number;
}

export interface Semaphore extends NamedLock {
  /** The maximum number of concurrent holders. */
  readonly permits: number;
}

const MAX_PERMITS = 1_000_000;

class QueueSemaphore extends RecipeLock implements Semaphore {
  readonly permits: number;

  constructor(requests: Requests, name: string, permits: number, defaults: RecipeOptions) {
    super(requests, name, { mode: "shared", limit: permits }, defaults);
    this.permits = permits;
  }
}

/** Errors: `ConfigError` for other permits, `NotSupportedError` where the engine has no limits (`traits.limits`). */
export function semaphore(requests: Requests, name: string, options: SemaphoreOptions): Semaphore {
  const { permits, ...defaults } = options ?? {};
  if (!Number.isInteger(permits) || permits < 1 || permits > MAX_PERMITS) {
    throw new ConfigError(`permits must be an integer between 1 and ${MAX_PERMITS}; received ${describe(permits)}`);
  }
  const { traits } = requests.engine;
  if (!traits.limits) {
    throw new NotSupportedError(`the ${traits.engine} engine, as configured, does not support semaphores`);
  }
  return new QueueSemaphore(requests, name, permits, defaults);
}
