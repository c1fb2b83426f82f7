/** Distinguishes a lease that expired because a renewal was late from a lock that the engine dropped before its deadline. */
import { systemClock, type Timer } from "../src/runtime/clock.ts";
import type { HeldLock } from "../src/index.ts";
import { nowMs } from "./expect.ts";
import { assumeTiming } from "./timing.ts";

const SAMPLE_INTERVAL_MS = 20;
/** A renewal has at least a third of the lease to spare, and may meet several stalls on its way. */
export const MIN_STALL_SHARE = 1 / 6;

export class LeaseWatch {
  /** The least time that was left until the deadline, up to the moment of a loss. */
  #minRemainingMs = Infinity;
  #deadlineMs: number;
  #timer: Timer | undefined;
  readonly #lock: HeldLock;
  readonly #minStallMs: number;

  constructor(lock: HeldLock, ttlMs: number) {
    this.#lock = lock;
    this.#minStallMs = ttlMs * MIN_STALL_SHARE;
    this.#deadlineMs = nowMs() + lock.remainingMs();
    this.#sample();
  }

  /** Throws `TimingError` if the lease came within `marginMs` of its deadline. A loss before that is left to the assertions. */
  assumeRenewed(marginMs: number = SAMPLE_INTERVAL_MS): void {
    if (this.#timer !== undefined) this.#sample();
    assumeTiming(this.#minRemainingMs > marginMs, "the lease was renewed in time", this.#minStallMs);
  }

  end(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #sample(): void {
    this.end();
    const remainingMs = this.#lock.remainingMs();
    this.#minRemainingMs = Math.min(this.#minRemainingMs, this.#deadlineMs - nowMs());
    this.#deadlineMs = nowMs() + remainingMs;
    if (remainingMs > 0) this.#timer = systemClock.after(SAMPLE_INTERVAL_MS, () => this.#sample());
  }
}
