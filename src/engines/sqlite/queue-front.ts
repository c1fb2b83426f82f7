/** The front of a name's queue, inside a write transaction: removes requests whose time is up, and grants the next ones. */
import type { Instant } from "../../runtime/clock.ts";
import { heldPrefix } from "../../core/contract/queue.ts";
import type { Connection } from "./connection.ts";
import { ROUNDING_MS, type Row } from "./lifetimes.ts";

/** How many rows the statement `requests-after` returns at a time. */
const PAGE_ROWS = 32;
const BEFORE_ALL = Number.MIN_SAFE_INTEGER;
const MICROS_PER_MS = 1_000;

export class QueueFront {
  readonly #connection: Connection;
  readonly #name: Uint8Array;
  readonly #now: Instant;
  /** What `settle` has found: the held requests, in order; behind them the first pending one, if there is one. */
  rows: readonly Row[] = [];
  held: number = 0;
  /** In how many ms the first of the held ones may end by itself. */
  endsInMs: number = Infinity;
  isSettled: boolean = false;

  constructor(connection: Connection, name: Uint8Array, now: Instant) {
    this.#connection = connection;
    this.#name = name;
    this.#now = now;
  }

  /** Brings the front up to date, by the rule of `engine/queue.ts`. Reads no further than the first request that has to wait. */
  settle(): this {
    const rows: Row[] = [];
    this.rows = rows;
    this.held = 0;
    this.endsInMs = Infinity;
    this.isSettled = true;
    for (const row of this.all()) {
      const leftMs = this.leftMs(row);
      if (leftMs <= 0) {
        this.#connection.statements.get("delete-request").run(this.#name, row.position);
        continue;
      }
      rows.push(row);
      if (row.token === null) {
        if (heldPrefix(rows, this.held) === this.held) break;
        this.#grant(row);
      }
      this.held = rows.length;
      this.endsInMs = Math.min(this.endsInMs, leftMs);
    }
    return this;
  }

  #grant(row: Row): void {
    const token = this.nextToken();
    const { wallMs } = this.#now;
    const { statements } = this.#connection;
    statements.get("grant").run(token, this.holdEndsMs(row.minHoldMs), wallMs, this.#name, row.position);
    row.token = token;
    row.sinceWallMs = wallMs;
    this.#connection.wake(row.connection, row.requestId, BigInt(token));
  }

  /** The next token of the file: grows by one at least, and is never below the wall clock in µs. */
  nextToken(): number {
    const { statements } = this.#connection;
    const clockToken = this.#now.wallMs * MICROS_PER_MS;
    const row = statements.get("next-token").get(clockToken) ?? statements.get("new-counter").get(clockToken);
    const { token } = row as { token: number };
    if (!Number.isSafeInteger(token)) throw new Error("the fencing tokens of this lock file are used up");
    return token;
  }

  /** When the minimum hold of a request ends that is granted now. */
  holdEndsMs(minHoldMs: number): number {
    return minHoldMs === 0 ? 0 : Math.ceil(this.#now.monoMs + minHoldMs + ROUNDING_MS);
  }

  /** For how many ms at least the request counts if nobody does anything. */
  leftMs(row: Row): number {
    return this.#connection.lifetimes.leftMs(this.#name, row, this.#now);
  }

  /** Looks whether the processes of the holders and of the first waiters live. True when one of them has crashed. */
  findCrashed(): boolean {
    const { peers } = this.#connection;
    const alive = this.#page(BEFORE_ALL).filter((row) => row.crashed !== 1);
    for (const row of alive) peers.suspect(row.connection);
    peers.probeSuspects();
    return this.#page(BEFORE_ALL).filter((row) => row.crashed !== 1).length < alive.length;
  }

  /** The whole queue, in order. */
  *all(): Generator<Row> {
    for (let after = BEFORE_ALL; ;) {
      const page = this.#page(after);
      yield* page;
      const last = page.at(-1);
      if (last === undefined || page.length < PAGE_ROWS) return;
      after = last.position;
    }
  }

  #page(after: number): Row[] {
    return this.#connection.statements.get("requests-after").all(this.#name, after) as unknown as Row[];
  }
}
