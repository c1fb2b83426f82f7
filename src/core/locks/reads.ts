/** Bounds the load of a manager's reads, so that a burst of them cannot delay the renewals of its locks. */
import { setImmediate } from "../../runtime/clock.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import type { Engine, Queue } from "../contract/engine.ts";
import { queryEngine, type QueryFilter, type QueryResult } from "./query.ts";

const MAX_SCANS = 4;

/**
 * Merges concurrent reads with the same key. A caller never joins a read that has started, because that might miss the caller's
 * own earlier changes. All callers that arrive during one read share the next.
 */
class MergedReads<T> {
  /** An entry for each running read, whose value is the next read, if a caller waits for one. */
  readonly #next = new Map<string, PromiseWithResolvers<T> | undefined>();

  read(key: string, run: () => Promise<T>): Promise<T> {
    if (!this.#next.has(key)) return this.#start(key, run);
    const next = this.#next.get(key) ?? Promise.withResolvers<T>();
    this.#next.set(key, next);
    return next.promise;
  }

  async #start(key: string, run: () => Promise<T>): Promise<T> {
    this.#next.set(key, undefined);
    try {
      return await run();
    } finally {
      const next = this.#next.get(key);
      if (next === undefined) this.#next.delete(key);
      else next.resolve(this.#start(key, run));
    }
  }
}

export class Reads {
  readonly #engine: Engine;
  readonly #holders = new MergedReads<Queue>();
  readonly #queries = new MergedReads<QueryResult>();
  readonly #waitingScans = new Set<PromiseWithResolvers<void>>();
  #scans = 0;

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  holders(name: string): Promise<Queue> {
    return this.#holders.read(name, async () =>
      (await this.#engine.inspect(name, { holdersOnly: true })).filter(({ token }) => token !== null),
    );
  }

  /** Callers of a merged query get their own arrays of the same entries. */
  async query({ name, prefix, limit }: QueryFilter): Promise<QueryResult> {
    const run = (): Promise<QueryResult> => queryEngine(this.#engine, { name, prefix, limit });
    const key = JSON.stringify([name, prefix, String(limit)]);
    const { held, pending } = await this.#queries.read(key, name === undefined ? () => this.#scan(run) : run);
    return { held: [...held], pending: [...pending] };
  }

  async #scan(run: () => Promise<QueryResult>): Promise<QueryResult> {
    if (this.#scans < MAX_SCANS) this.#scans++;
    else {
      const turn = Promise.withResolvers<void>();
      this.#waitingScans.add(turn);
      await turn.promise;
    }
    try {
      return await run();
    } catch (error) {
      // Otherwise the waiting scans would time out one after another.
      if (isRetryable(error)) {
        for (const turn of this.#waitingScans) turn.reject(error);
        this.#waitingScans.clear();
      }
      throw error;
    } finally {
      this.#passTurn();
    }
  }

  #passTurn(): void {
    const [turn] = this.#waitingScans;
    if (turn === undefined) this.#scans--;
    // An engine in this process needs no I/O, so timers would not run between its scans.
    else if (this.#waitingScans.delete(turn)) setImmediate(() => turn.resolve());
  }
}
