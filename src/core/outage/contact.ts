/** Whether the store responds to a lock manager. An outage belongs to the connection, and outlasts any one request. */
import { isRetryable } from "../../runtime/temporary-condition.ts";
import type { Engine } from "../contract/engine.ts";
import type { Stopwatch } from "./stopwatch.ts";

/** A healthy store can take this long to respond, so a shorter silence is no evidence of an outage. */
export const MAX_RESPONSE_MS = 1_000;
/** A Redis Cluster has far fewer shards, but their addresses can keep changing. */
const MAX_SHARDS = 2_000;

/** The shards of a store fail independently. A store without shards has one, whose name is empty. */
export class StoreContacts {
  readonly stopwatch: Stopwatch;
  readonly #engine: Engine;
  readonly #shards = new Map<string, ShardContact>();

  constructor(engine: Engine, stopwatch: Stopwatch) {
    this.stopwatch = stopwatch;
    this.#engine = engine;
  }

  of(shard: string = ""): ShardContact {
    const known = this.#shards.get(shard);
    if (known !== undefined) return known;
    if (this.#shards.size === MAX_SHARDS) this.#shards.clear();
    const contact = new ShardContact(this.#engine, this.stopwatch);
    this.#shards.set(shard, contact);
    return contact;
  }
}

/** Times are those of the stopwatch, unless they are marked as monotonic. */
export class ShardContact {
  readonly #engine: Engine;
  readonly #stopwatch: Stopwatch;
  /** The time of the last response to a request or a probe. */
  #heardAtMs = -Infinity;
  #servedAtMs = -Infinity;
  /** When the last probe ended; `Infinity` while one is in flight. */
  #probedAtMs = -Infinity;
  #probingSinceMs = Infinity;
  /** When the first release since the last response began, or `Infinity`. Monotonic. */
  releasingSinceMs: number = Infinity;

  constructor(engine: Engine, stopwatch: Stopwatch) {
    this.#engine = engine;
    this.#stopwatch = stopwatch;
  }

  /** When the first probe since the last response was sent, or `Infinity`. */
  get probingSinceMs(): number {
    return this.#probingSinceMs;
  }

  /** When the shard last responded to a request. A probe does not count, because a read can succeed where writes hang. */
  get servedAtMs(): number {
    return this.#servedAtMs;
  }

  noteResponse(): void {
    this.#noteHeard();
    this.#servedAtMs = this.#heardAtMs;
    this.releasingSinceMs = Infinity;
  }

  /**
   * Reads `name`, unless there has been a response or a probe within `idleMs`. A queued request sends nothing for
   * seconds, and would not notice that the store has failed.
   */
  async probe(name: string, idleMs: number): Promise<void> {
    const stopwatch = this.#stopwatch;
    const nowMs = stopwatch.nowMs();
    if (nowMs - Math.max(this.#heardAtMs, this.#probedAtMs) < idleMs) return;
    this.#probingSinceMs = Math.min(this.#probingSinceMs, nowMs);
    this.#probedAtMs = Infinity;
    stopwatch.start();
    try {
      await this.#engine.inspect(name, { holdersOnly: true });
      this.#noteHeard();
    } catch (error) {
      if (!isRetryable(error)) this.#noteHeard();
    }
    stopwatch.stop();
    this.#probedAtMs = stopwatch.nowMs();
  }

  #noteHeard(): void {
    this.#heardAtMs = this.#stopwatch.nowMs();
    this.#probingSinceMs = Infinity;
  }
}
