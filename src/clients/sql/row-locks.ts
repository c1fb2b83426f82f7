/**
 * What the SQL pool knows about rows that other transactions have locked. A batch waits for the row of each of its
 * names, so one locked row would delay them all. After a lock timeout, the pool therefore probes rows without waiting,
 * and holds back the commands whose rows are locked.
 */
import type { SqlConnection } from "./connection.ts";
import type { PoolOptions } from "./pool-options.ts";
import type { Call } from "./pool-state.ts";

/** How often the rows of blocked names are probed again. */
export const REPROBE_MS = 100;
/** For this long after a lock timeout, the pool probes the rows of a batch before it sends the batch. */
const PROBING_MS = 5_000;
const MAX_PROBE_SIZE = 500;

export class RowLocks<Connection extends SqlConnection, Command, Result> {
  /** The last time that a command gave up waiting for a row. Monotonic. */
  lastTimeout: { readonly atMs: number; readonly error: unknown } = { atMs: -Infinity, error: undefined };
  readonly #options: PoolOptions<Connection, Command, Result>;

  constructor(options: PoolOptions<Connection, Command, Result>) {
    this.#options = options;
  }

  /** Whether a lock timeout is so recent that rows are probably still locked. */
  isProbingAt(nowMs: number): boolean {
    return nowMs - this.lastTimeout.atMs < PROBING_MS;
  }

  /** Blocked names pause after each lock timeout, because other commands may need that very connection. */
  get isPausing(): boolean {
    return this.#options.clock.monotonicMs() - this.lastTimeout.atMs < 2 * REPROBE_MS;
  }

  /** Resolves to the names whose rows are locked. */
  async probe(connection: Connection, calls: readonly Call<Connection, Command, Result>[]): Promise<Set<unknown>> {
    const names = [...new Set(calls.flatMap((call) => call.options.name ?? []))];
    const locked = new Set<unknown>();
    while (names.length > 0) {
      const page = names.splice(0, MAX_PROBE_SIZE);
      for (const name of await this.#options.findLocked(connection, page)) locked.add(name);
    }
    for (const call of calls) call.passedProbe = !locked.has(call.key);
    return locked;
  }

  /** Unblocks the calls whose rows are unlocked. Resolves to the other names that had waited too long at `sentAtMs`. */
  async reprobe(
    connection: Connection,
    blocked: readonly Call<Connection, Command, Result>[],
    sentAtMs: number,
  ): Promise<Set<unknown>> {
    await this.probe(connection, blocked);
    const expired = new Set<unknown>();
    for (const { key, retry, passedProbe } of blocked) {
      if (retry === undefined) continue;
      if (passedProbe === true) retry.isBlocked = false;
      else if (sentAtMs >= retry.untilMs) expired.add(key);
    }
    return expired;
  }
}
