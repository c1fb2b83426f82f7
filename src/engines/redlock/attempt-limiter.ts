/**
 * Limits the concurrent attempts of a process and tracks their duration. Thousands of them would queue at the servers,
 * time out and delay renewals.
 */

const MAX_ATTEMPTS = 128;

export class AttemptLimiter {
  readonly #waiting = new Set<() => void>();
  #inFlight = 0;
  #averageMs = 1;

  /** The moving average of the duration of successful attempts. */
  get averageMs(): number {
    return this.#averageMs;
  }

  /**
   * Returns undefined if an attempt may begin immediately, or else a promise for its turn. `end` must follow in both
   * cases.
   */
  begin(): Promise<void> | undefined {
    if (this.#inFlight < MAX_ATTEMPTS) {
      this.#inFlight++;
      return undefined;
    }
    return new Promise((resolve) => this.#waiting.add(resolve));
  }

  end(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.#inFlight--;
      return;
    }
    this.#waiting.delete(next);
    next();
  }

  won(tookMs: number): void {
    this.#averageMs += (tookMs - this.#averageMs) / 8;
  }
}
