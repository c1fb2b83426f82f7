/** Acquires SQLite's write lock with asynchronous retries. SQLite's own busy timeout would block the event loop. */
import { statSync } from "node:fs";
import { type Clock, setImmediate, type Timer } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { isBusy } from "./errors.ts";
import type { WriteQueue } from "./write-queue.ts";

/** The longest wait without any write. A process that holds the write lock this long is stopped or hung. */
const PATIENCE_MS = 5_000;
const LOOK_FOR_PROGRESS_MS = 500;
/** The first tries come one turn of the event loop apart, about as long as a transaction; the others by timer. */
const EAGER_TRIES = 5;
const BUSY = Symbol("busy");

interface Attempt {
  readonly begin: () => void;
  readonly done: (error?: unknown) => void;
  readonly sinceMs: number;
  tries: number;
}

export class WriteLock {
  readonly #clock: Clock;
  readonly #path: string;
  readonly #queue: WriteQueue;
  /** Whether others had the write lock when it was last asked for. */
  #hadToWait = false;
  #comesFirst = false;
  #alive: Timer | undefined;
  #lookedAtMs = 0;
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
   * Lets the current or next call of `take` come before those of other processes. For renewals and releases: a renewal that comes late
   * loses a lock, and a late release keeps others waiting, while a request that comes late only waits.
   */
  comeFirst(): void {
    this.#comesFirst = true;
  }

  #try(attempt: Attempt): void {
    if (this.#queue.mayAsk(attempt.sinceMs, this.#comesFirst)) {
      const problem = this.#ask(attempt);
      if (problem !== BUSY) {
        this.#finish(attempt, problem);
        return;
      }
    }
    // The process must not end before it has had its turn.
    this.#alive ??= this.#clock.stayAlive();
    attempt.tries++;
    if (attempt.tries <= EAGER_TRIES) setImmediate(() => this.#try(attempt));
    else this.#clock.after(this.#queue.pauseMs(attempt.sinceMs), () => this.#try(attempt));
  }

  /** Returns undefined on success, otherwise `BUSY` or the error. */
  #ask(attempt: Attempt): unknown {
    try {
      attempt.begin();
      return undefined;
    } catch (error) {
      return isBusy(error) ? (this.#stuck(attempt, error) ?? BUSY) : error;
    }
  }

  #finish({ done, tries }: Attempt, error?: unknown): void {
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
  #stuck({ sinceMs }: Attempt, cause: unknown): EngineUnavailableError | undefined {
    const now = this.#clock.monotonicMs();
    const sinceLookMs = now - Math.max(this.#lookedAtMs, sinceMs);
    if (sinceLookMs < LOOK_FOR_PROGRESS_MS) return undefined;
    this.#lookedAtMs = now;
    const written = lastWritten(this.#path);
    const counts = written === this.#lastWritten || this.#lastWritten === "";
    this.#quietMs = counts ? this.#quietMs + Math.min(sinceLookMs, 2 * LOOK_FOR_PROGRESS_MS) : 0;
    this.#lastWritten = written;
    if (this.#quietMs < PATIENCE_MS) return undefined;
    return new EngineUnavailableError(
      `the lock file ${this.#path} has been locked by another process for ${PATIENCE_MS} ms without a write. ` +
        "Check for a stopped or hung process.",
      { cause },
    );
  }
}

/** A value that changes with every write to the lock file, including its creation. */
function lastWritten(path: string): string {
  return ["", "-journal", "-wal"]
    .map((suffix) => statSync(path + suffix, { throwIfNoEntry: false }))
    .map((file) => (file === undefined ? "" : `${file.ino} ${file.size} ${file.mtimeMs}`))
    .join();
}
