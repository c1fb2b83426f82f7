/**
 * Limits the attempts to connect to a server that keeps refusing them. Each caller backs off separately, so many
 * callers would otherwise open connections as fast as the server can refuse them.
 *
 * An attempt beyond the limit fails like the previous one. If it waited instead, a short `waitMs` could end first, and
 * its timeout would hide the failure.
 */
import { type Clock, sleep } from "./clock.ts";
import { maxErrorReuseMs } from "./renewal-budget.ts";

/** The longest time between attempts once the limit is reached. A reused error is therefore at most this old. */
const INTERVAL_MS = 100;
/**
 * Fifty attempts may fail in quick succession before the limit applies. That is enough for several calls with their
 * retries, so that only a busy client gets an earlier attempt's error.
 */
const CAPACITY_MS = 50 * INTERVAL_MS;
/** A limited call waits this long before it fails. Otherwise a loop that retries at once would block the event loop. */
const REJECTION_DELAY_MS = 1;

/** A leaky bucket: each failure adds one interval, time drains it, and a success empties it. */
export class ReconnectLimit {
  readonly #clock: Clock;
  readonly #counts: (error: unknown) => boolean;
  #lastError: unknown;
  /** When that error occurred. Monotonic. */
  #failedAtMs = 0;
  /** The level of the bucket at that time. */
  #levelAtFailureMs = 0;
  /** When the bucket was last empty. Monotonic. */
  #failingSinceMs = 0;

  /** Only errors for which `counts` returns true are failures to connect. Default: all. */
  constructor(clock: Clock, counts: (error: unknown) => boolean = () => true) {
    this.#clock = clock;
    this.#counts = counts;
  }

  /** Calls `connect`, or rejects with the last failure if the limit has been reached. */
  attempt<T>(connect: () => Promise<T>): Promise<T> {
    if (this.#isReached()) return this.#rejectSoon();
    const beganAtMs = this.#clock.monotonicMs();
    const connecting = connect();
    connecting.then(
      () => (this.#levelAtFailureMs = 0),
      (error: unknown) => this.#failed(error, beganAtMs),
    );
    return connecting;
  }

  #isReached(): boolean {
    const maxAgeMs = maxErrorReuseMs(this.#failedAtMs - this.#failingSinceMs);
    return this.#levelMs() > CAPACITY_MS && this.#errorAgeMs() < maxAgeMs;
  }

  async #rejectSoon(): Promise<never> {
    const alive = this.#clock.stayAlive();
    await sleep(this.#clock, REJECTION_DELAY_MS);
    alive.cancel();
    throw this.#lastError;
  }

  /**
   * A slow failure does not count, because it has already paused its caller. Reusing it would make a holder's renewals
   * fail at once, so their backoff would grow sooner. That backoff plus one more slow failure can outlast the lease.
   */
  #failed(error: unknown, beganAtMs: number): void {
    const isSlow = this.#clock.monotonicMs() - beganAtMs > INTERVAL_MS;
    if (isSlow || !this.#counts(error)) return;
    const levelMs = this.#levelMs();
    this.#lastError = error;
    this.#failedAtMs = this.#clock.monotonicMs();
    if (levelMs === 0) this.#failingSinceMs = this.#failedAtMs;
    // Attempts can fail after the bucket is full, and must not lengthen the pause.
    this.#levelAtFailureMs = Math.min(levelMs, CAPACITY_MS) + INTERVAL_MS;
  }

  #levelMs(): number {
    return Math.max(0, this.#levelAtFailureMs - this.#errorAgeMs());
  }

  #errorAgeMs(): number {
    return this.#clock.monotonicMs() - this.#failedAtMs;
  }
}
