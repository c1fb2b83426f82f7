/** Detects periods in which this process received no CPU time. */
import { systemClock, type Timer } from "../src/runtime/clock.ts";

const BEAT_MS = 20;

/** Measures the longest stall of the event loop between construction and `end()`. */
export class StallWatch {
  #longestMs = 0;
  #lastMs = systemClock.monotonicMs();
  #timer: Timer;

  constructor() {
    this.#timer = this.#next();
  }

  /** The longest stall so far, in milliseconds. */
  get longestMs(): number {
    this.#beat();
    return this.#longestMs;
  }

  /** Stops measuring and returns the longest stall, in milliseconds. */
  end(): number {
    this.#beat();
    this.#timer.cancel();
    return this.#longestMs;
  }

  #next(): Timer {
    return systemClock.after(BEAT_MS, () => {
      this.#beat();
      this.#timer = this.#next();
    });
  }

  #beat(): void {
    const nowMs = systemClock.monotonicMs();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lastMs - BEAT_MS);
    this.#lastMs = nowMs;
  }
}
