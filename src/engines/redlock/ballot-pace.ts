/**
 * Limits the concurrent ballots of a process and tracks their duration. Thousands of them would queue at the servers,
 * time out and delay renewals.
 */
import type { Clock } from "../../runtime/clock.ts";

const MOST_BALLOTS = 128;
const LIKELY_HELD_MS = 10;

export class BallotPace {
  readonly #waiting = new Set<() => void>();
  #underWay = 0;
  #averageMs = 1;
  #handedOffName: string | undefined;
  #handedOffAtMs = 0;
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Of the ballots that were won lately. */
  get averageMs(): number {
    return this.#averageMs;
  }

  /**
   * Returns undefined if a ballot may begin immediately, or else a promise for its turn. `end` must follow in both
   * cases.
   */
  begin(): Promise<void> | undefined {
    if (this.#underWay < MOST_BALLOTS) {
      this.#underWay++;
      return undefined;
    }
    return new Promise((resolve) => this.#waiting.add(resolve));
  }

  end(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.#underWay--;
      return;
    }
    this.#waiting.delete(next);
    next();
  }

  readonly handedOff = (name: string): void => {
    this.#handedOffName = name;
    this.#handedOffAtMs = this.#clock.monotonicMs();
  };

  /** Whether this process has just released `name` to a waiter, so that a ballot would probably be lost. */
  isLikelyHeld(name: string): boolean {
    return name === this.#handedOffName && this.#clock.monotonicMs() - this.#handedOffAtMs < LIKELY_HELD_MS;
  }

  won(tookMs: number): void {
    this.#averageMs += (tookMs - this.#averageMs) / 8;
  }
}
