/** Exponential backoff with jitter. */
import type { Clock } from "./clock.ts";

/**
 * The delay doubles from `firstMs` up to `maxMs`. `next()` returns a random value between half of it and all of it.
 */
export class Backoff {
  readonly #clock: Clock;
  readonly #firstMs: number;
  readonly #maxMs: number;
  #tries = 0;

  constructor(clock: Clock, firstMs: number, maxMs: number) {
    this.#clock = clock;
    this.#firstMs = firstMs;
    this.#maxMs = maxMs;
  }

  next(): number {
    const full = Math.min(this.#firstMs * 2 ** this.#tries, this.#maxMs);
    this.#tries = Math.min(this.#tries + 1, 30);
    return full * (0.5 + 0.5 * this.#clock.random());
  }
}
