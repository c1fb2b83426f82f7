/** Acquires SQLite's write lock with asynchronous retries. SQLite's own busy timeout would block the event loop. */
import { statSync } from "node:fs";
import { type Clock, setImmediate, type Timer } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { isBusy } from "./errors.ts";
import type { WriteQueue } from "./write-queue.ts";

/** The longest wait without any write. A process that holds the write lock this long is stopped or hung. */
const MAX_STALL_MS = 5_000;
const PROGRESS_CHECK_MS = 500;
/** The first attempts are one event loop turn apart, which is about one transaction. Later ones use a timer. */
const EAGER_TRIES = 5;
const BUSY = Symbol("busy");

interface BeginAttempt {
  readonly begin: () => void;
  readonly done: (error?: unknown) => void;
  readonly sinceMs: number;
  tries: number;
}

export class WriteLock {
  readonly #clock: Clock;
  readonly #path: string;
  readonly #queue: WriteQueue;
  /** Whether the last attempt found the write lock busy. */
  #hadToWait = false;
  #comesFirst = false;
  #alive: Timer | undefined;
  #checkedAtMs = 0;
  /** The observed time without a write. */
  #quietMs = 0;
  #lastWritten = "";

  constructor(clock: Clock, path: string, queue: WriteQueue) {
    this.#clock = clock;
    this.#path = path;
    this.#queue = queue;
  }

  get hadToWait(): boolean {
    return this.#hadToWait;
  }

  /**
   * Retries `begin` while the database is busy, then calls `done`, with the error if any. Fails with
   * `EngineUnavailableError` after 5 s without a write. Calls must not overlap.
   */
  take(begin: () => void, done: (error?: unknown) => void): void {
    this.#try({ begin, done, sinceMs: this.#clock.monotonicMs(), tries: 0 });
  }

  /**
   * Gives the current or next call of `take` priority over other processes. A late renewal loses a lock and a late
   * release blocks others, whereas a late request only waits.
   */
  comeFirst(): void {
    this.#comesFirst = true;
  }

  #try(attempt: BeginAttempt): void {
    if (this.#queue.mayTry(attempt.sinceMs, this.#comesFirst)) {
      const problem = this.#tryBegin(attempt);
      if (problem !== BUSY) {
        this.#finish(attempt, problem);
        return;
      }
    }
    // The process must not exit while it waits.
    this.#alive ??= this.#clock.stayAlive();
    attempt.tries++;
    if (attempt.tries <= EAGER_TRIES) setImmediate(() => this.#try(attempt));
    else this.#clock.after(this.#queue.pauseMs(attempt.sinceMs), () => this.#try(attempt));
  }

  /** Returns undefined on success, otherwise `BUSY` or the error. */
  #tryBegin(attempt: BeginAttempt): unknown {
    try {
      attempt.begin();
      return undefined;
    } catch (error) {
      return isBusy(error) ? (this.#stuck(attempt, error) ?? BUSY) : error;
    }
  }

  #finish({ done, tries }: BeginAttempt, error?: unknown): void {
    this.#hadToWait = tries > 0;
    this.#comesFirst = false;
    if (this.#hadToWait) this.#queue.leave(error === undefined);
    this.#alive?.cancel();
    this.#alive = undefined;
    this.#lastWritten = "";
    this.#quietMs = 0;
    done(error);
  }

  /**
   * Returns an error if the lock is held without any write for too long. Each interval counts only up to a cap, because
   * an overloaded machine delays the writer as well.
   */
  #stuck({ sinceMs }: BeginAttempt, cause: unknown): EngineUnavailableError | undefined {
    const now = this.#clock.monotonicMs();
    const sinceCheckMs = now - Math.max(this.#checkedAtMs, sinceMs);
    if (sinceCheckMs < PROGRESS_CHECK_MS) return undefined;
    this.#checkedAtMs = now;
    const written = lastWritten(this.#path);
    const counts = written === this.#lastWritten || this.#lastWritten === "";
    this.#quietMs = counts ? this.#quietMs + Math.min(sinceCheckMs, 2 * PROGRESS_CHECK_MS) : 0;
    this.#lastWritten = written;
    if (this.#quietMs < MAX_STALL_MS) return undefined;
    return new EngineUnavailableError(
      `the lock file ${this.#path} has been locked by another process for ${MAX_STALL_MS} ms without a write. ` +
        "Check for a stopped or hung process.",
      { cause },
    );
  }
}

/** A value that changes with every write to the lock file, including its creation. */
function lastWritten(path: string): string {
  try {
    return ["", "-journal", "-wal"]
      .map((suffix) => statSync(path + suffix, { throwIfNoEntry: false }))
      .map((file) => (file === undefined ? "" : `${file.ino} ${file.size} ${file.mtimeMs}`))
      .join();
  } catch {
    return "inaccessible";
  }
}
