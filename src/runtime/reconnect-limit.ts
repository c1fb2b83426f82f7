/**
 * Limits the attempts to connect to a server that keeps refusing them. Each caller backs off separately, so many
 * callers would otherwise open connections as fast as the server can refuse them.
 *
 * An attempt beyond the limit fails like the previous one. If it waited instead, a short `waitMs` could end first, and
 * its timeout would hide the failure.
 */
import { type Clock, sleep } from "./clock.ts";

/** The longest time between attempts once the limit is reached. A reused error is therefore at most this old. */
const INTERVAL_MS = 100;
/**
 * How many attempts may fail in quick succession before the limit applies. It is enough for several calls with their
 * retries, so that only a busy client gets an earlier attempt's error.
 */
const BURST = 50;
const CAPACITY_MS = BURST * INTERVAL_MS;
/**
 * A reused error is also younger than this fraction of the outage. A lease may be as short as twice the outage, and
 * `renewalBackoff` then leaves only about an eighth of the outage for this delay and for connecting.
 */
const MAX_FRACTION_OF_OUTAGE = 1 / 20;
/** A limited call waits this long before it fails. Otherwise a loop that retries at once would block the event loop. */
const REJECTION_DELAY_MS = 1;

/** A leaky bucket: each failure adds one interval, time drains it, and a success empties it. */
interface Failures {
  readonly lastError: unknown;
  /** When it occurred. Monotonic. */
  readonly atMs: number;
  /** The level of the bucket at that time. */
  readonly levelMs: number;
  /** When the bucket was last empty. Monotonic. */
  readonly sinceMs: number;
}

export class ReconnectLimit {
  readonly #clock: Clock;
  readonly #counts: (error: unknown) => boolean;
  #failures: Failures | undefined;

  /** Only errors for which `counts` returns true are failures to connect. Default: all. */
  constructor(clock: Clock, counts: (error: unknown) => boolean = () => true) {
    this.#clock = clock;
    this.#counts = counts;
  }

  /** Calls `connect`, or rejects with the last failure if the limit has been reached. */
  attempt<T>(connect: () => Promise<T>): Promise<T> {
    if (this.#isReached()) return this.#rejectSoon(this.#failures?.lastError);
    const connecting = connect();
    connecting.then(
      () => (this.#failures = undefined),
      (error: unknown) => this.#failed(error),
    );
    return connecting;
  }

  #isReached(): boolean {
    if (this.#failures === undefined || this.#levelMs() <= CAPACITY_MS) return false;
    const { atMs, sinceMs } = this.#failures;
    const errorAgeMs = this.#clock.monotonicMs() - atMs;
    return errorAgeMs < (atMs - sinceMs) * MAX_FRACTION_OF_OUTAGE;
  }

  async #rejectSoon(error: unknown): Promise<never> {
    const alive = this.#clock.stayAlive();
    await sleep(this.#clock, REJECTION_DELAY_MS);
    alive.cancel();
    throw error;
  }

  #failed(error: unknown): void {
    if (!this.#counts(error)) return;
    const atMs = this.#clock.monotonicMs();
    const previousLevelMs = this.#levelMs();
    const sinceMs = this.#failures === undefined || previousLevelMs === 0 ? atMs : this.#failures.sinceMs;
    // Attempts can fail after the bucket is full, and must not lengthen the pause.
    const levelMs = Math.min(previousLevelMs, CAPACITY_MS) + INTERVAL_MS;
    this.#failures = { lastError: error, atMs, levelMs, sinceMs };
  }

  #levelMs(): number {
    if (this.#failures === undefined) return 0;
    const drainedMs = this.#clock.monotonicMs() - this.#failures.atMs;
    return Math.max(0, this.#failures.levelMs - drainedMs);
  }
}
