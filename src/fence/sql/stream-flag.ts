/**
 * No heartbeat can pass a MySQL stream, so a holder has a long idle timeout while it reads one. If it freezes, its
 * successor ends the session sooner. It finds the session by a flag: named locks that the holder has only during the
 * stream.
 *
 * A stale holder must not end its successor, but the server can only look up a named lock by its exact name. The flag
 * therefore has a lock for each range of higher tokens, and a successor looks up the ranges that contain its own token.
 */
import { createHash } from "node:crypto";
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import { sleep, systemClock } from "../../runtime/clock.ts";
import type { Mark } from "../mark/mark.ts";
import { readId } from "./result.ts";
import type { SqlQuery, Statements } from "./statements.ts";

const POLL_INTERVAL_MS = 100;
const TOKEN_BITS = 63;

/** A range is a binary prefix. A higher token first differs from this one at a digit where it has 1 instead of 0. */
export function rangesAbove(token: bigint): string[] {
  return prefixesBefore("0", token);
}

/** Exactly one of these is in `rangesAbove` of each lower token, and none in that of any other. */
export function rangesContaining(token: bigint): string[] {
  return prefixesBefore("1", token);
}

function prefixesBefore(digit: "0" | "1", token: bigint): string[] {
  const binary = token.toString(2).padStart(TOKEN_BITS, "0");
  return binary.split("").flatMap((each, index) => (each === digit ? `${binary.slice(0, index)}1` : []));
}

export class StreamFlag {
  readonly #statements: Statements;
  readonly #lock: HeldLock;
  readonly #digest: string;
  readonly #token: bigint;

  constructor(statements: Statements, resource: string, lock: HeldLock, { epoch, token }: Mark) {
    const scope = JSON.stringify([statements.table, epoch, resource, lock.name]);
    this.#statements = statements;
    this.#lock = lock;
    this.#digest = createHash("sha256").update(scope).digest("hex");
    this.#token = token;
  }

  get setStatement(): string {
    return `DO ${this.#calls([...rangesAbove(this.#token), "all"], (name) => `GET_LOCK(${name}, 0)`)}`;
  }

  get clearStatement(): string {
    return `DO ${this.#calls([...rangesAbove(this.#token), "all"], (name) => `RELEASE_LOCK(${name})`)}`;
  }

  /**
   * Waits while a holder with a lower token reads a stream, and ends its session after `stallMs`. That holder has lost
   * the lock, so `fencedTransaction` would roll its transaction back anyway.
   */
  async endStalledStream(query: SqlQuery, stallMs: number): Promise<void> {
    const deadlineMs = systemClock.monotonicMs() + stallMs;
    if (readId(await this.#statements.run(query, "streaming-session", { name: this.#digest })) === undefined) return;
    const owners = this.#calls(rangesContaining(this.#token), (name) => `IS_USED_LOCK(${name})`);
    for (;;) {
      const session = readId(await this.#statements.run(query, "superseded-session", { owners }));
      if (session === undefined || !this.#lock.isHeld()) return;
      if (systemClock.monotonicMs() >= deadlineMs) {
        await this.#statements.run(query, "end-superseded-session", { owners });
        return;
      }
      await sleep(systemClock, POLL_INTERVAL_MS);
    }
  }

  #calls(ranges: readonly string[], call: (name: string) => string): string {
    const names = ranges.map((range) => this.#statements.format("stream-flag-name", { digest: this.#digest, range }));
    return names.map(call).join(", ");
  }
}
