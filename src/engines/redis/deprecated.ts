/** Exports of earlier releases. */
import { type RedisOptions, resolveOptions } from "./options.ts";
import { RedisStore } from "./store.ts";

/**
 * The lease store underneath the engine.
 * @deprecated Use `redis()`.
 */
export function redisStore(options: RedisOptions): RedisStore {
  return new RedisStore(resolveOptions(options));
}
