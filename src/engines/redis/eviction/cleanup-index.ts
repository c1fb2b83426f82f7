/** A sorted set of the keys that have no expiry, by the time at which each should be examined. */
import { readFileSync } from "node:fs";
import { createScript, PRIORITY, type RedisClient, type SendOptions, sendAgain } from "../../../clients/redis/index.ts";

const CLAIM = createScript(
  readFileSync(new URL("../scripts/cleanup/claim.lua", import.meta.url), "utf8"),
  Array.isArray,
);
const SCHEDULE = createScript(readFileSync(new URL("../scripts/cleanup/schedule.lua", import.meta.url), "utf8"));

/** One command occupies the server for about a millisecond. */
export const PAGE_SIZE = 250;
/** How long other clients leave claimed entries alone. */
const CLAIM_MS = 10_000;
/** Cleanup overtakes queued requests, which would otherwise create entries faster than it removes them. */
export const CLEANUP: SendOptions = { background: true, priority: PRIORITY.high };

export interface Entry {
  /** Without the driver's prefix. */
  readonly key: string;
  /** 0 removes the entry. */
  readonly dueInMs: number;
}

export class CleanupIndex {
  readonly #redis: RedisClient;
  readonly #key: string;

  constructor(redis: RedisClient, key: string) {
    this.#redis = redis;
    this.#key = key;
  }

  /** Claims up to `PAGE_SIZE` entries that are due. */
  async claim(): Promise<{ claim: string; keys: string[] }> {
    const args = [String(PAGE_SIZE), String(CLAIM_MS)];
    const reply = await sendAgain(() => this.#redis.run(CLAIM, [this.#key], args, CLEANUP));
    const [claim = "", ...keys] = (reply as unknown[]).map(String);
    return { claim, keys: keys.map((key) => key.slice(this.#redis.keyPrefix.length)) };
  }

  /** With `claim`, it skips the entries that have changed since they were claimed. */
  async schedule(entries: readonly Entry[], claim = ""): Promise<void> {
    const args = entries.flatMap(({ key, dueInMs }) => [this.#redis.keyPrefix + key, String(dueInMs)]);
    await sendAgain(() => this.#redis.run(SCHEDULE, [this.#key], [claim, ...args], CLEANUP));
  }
}
