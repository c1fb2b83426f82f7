/** Finds the names that may be held. Most keys belong to released names and only remember the last token. */
import type { RedisClient } from "../../clients/redis/index.ts";
import { MAX_INSPECTED_NAMES } from "../../core/contract/inspect-many.ts";
import { keyOf, nameOf, patternOf } from "./keys.ts";

/** The first byte of a free name's value; see scripts/queue/storage.lua. */
const FREE = "F";
/** Drivers pass the keys of a command as function arguments, whose number is limited. */
const MAX_KEYS = 5_000;

/**
 * Yields batches of distinct names that begin with `start` and match `wanted`. A sharded server cannot filter out free names
 * with MGET.
 */
export async function* candidateNames(
  redis: RedisClient,
  prefix: string,
  start: string,
  wanted: RegExp | undefined,
  isSharded: boolean,
): AsyncIterable<string[]> {
  const fullPrefix = redis.keyPrefix + prefix;
  const seen = new Set<string>(); // SCAN may return a key twice
  const batch: string[] = [];
  for await (const keys of redis.scan(patternOf(fullPrefix, start))) {
    const names = keys.flatMap((key) => nameOf(fullPrefix, key) ?? []).filter((name) => wanted?.test(name) ?? true);
    for (const name of isSharded ? names : await withoutFree(redis, prefix, names)) {
      if (!seen.has(name)) batch.push(name);
      seen.add(name);
    }
    if (batch.length >= MAX_INSPECTED_NAMES) yield batch.splice(0);
  }
  if (batch.length > 0) yield batch;
}

async function withoutFree(redis: RedisClient, prefix: string, names: readonly string[]): Promise<readonly string[]> {
  // Inspecting a few names takes one round trip as well.
  if (names.length <= MAX_INSPECTED_NAMES) return names;
  const parts = Array.from({ length: Math.ceil(names.length / MAX_KEYS) }, (_, n) =>
    redis.getMany(names.slice(n * MAX_KEYS, (n + 1) * MAX_KEYS).map((name) => keyOf(prefix, name))),
  );
  // A service that was sharded after connecting refuses MGET. The inspection reports any other failure.
  const values = (await Promise.all(parts).catch(() => [])).flat();
  return names.filter((_, n) => !String(values[n]).startsWith(FREE));
}
