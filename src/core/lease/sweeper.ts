/**
 * Forgets names that nobody uses any more, so that tables do not grow with the number of names ever used. Every client does it as it
 * goes; no job has to be installed. Nothing waits for it, and the next round makes up for a failed one.
 */
import { sleep, type Clock, type Timer } from "../../runtime/clock.ts";

const SHORTEST_PAUSE_MS = 200;
const LONGEST_PAUSE_MS = 60_000;

export class Sweeper {
  readonly #clock: Clock;
  readonly #pauseMs: number;
  readonly #sweepPage: (after: string) => Promise<string | null>;
  #timer: Timer | undefined;
  #isStopped = false;

  /** `sweepPage` sweeps the names after the given one and returns the last that it looked at, or null at the end. */
  constructor(clock: Clock, rememberMs: number, sweepPage: (after: string) => Promise<string | null>) {
    this.#clock = clock;
    this.#pauseMs = Math.min(Math.max(rememberMs / 4, SHORTEST_PAUSE_MS), LONGEST_PAUSE_MS);
    this.#sweepPage = sweepPage;
  }

  start(): void {
    if (this.#isStopped) return;
    // At random times: many clients share the work without knowing of each other.
    this.#timer = this.#clock.after(this.#pauseMs * (0.5 + this.#clock.random()), () => {
      void this.#round().finally(() => this.start());
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** The whole table each time: names may be made faster than any fixed number is forgotten. */
  async #round(): Promise<void> {
    try {
      let last: string | null = "";
      while (last !== null && !this.#isStopped) {
        const fromMs = this.#clock.monotonicMs();
        last = await this.#sweepPage(last);
        // At most half of the time, so that locks come first.
        if (last !== null) await sleep(this.#clock, this.#clock.monotonicMs() - fromMs);
      }
    } catch {
      // The server is away: the next round tries again.
    }
  }
}
