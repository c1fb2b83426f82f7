/**
 * For engines whose wake-ups do not always arrive: asks now and then which of the waiting requests have been granted. One question for all
 * requests of the process, at growing intervals.
 */
import type { Clock, Timer } from "../../runtime/clock.ts";

const SHORTEST_PAUSE_MS = 25;
const LONGEST_PAUSE_MS = 500;
const GROWTH = 1.5;

export class GrantPoller {
  readonly #clock: Clock;
  readonly #askFor: (requestIds: readonly string[]) => Promise<unknown>;
  readonly #pending = new Set<string>();
  #pauseMs = SHORTEST_PAUSE_MS;
  #timer: Timer | undefined;
  #dueMs = 0;
  #isAsking = false;
  #isStopped = false;

  /** `askFor` tells the requests that were granted; `remove` follows from that. */
  constructor(clock: Clock, askFor: (requestIds: readonly string[]) => Promise<unknown>) {
    this.#clock = clock;
    this.#askFor = askFor;
  }

  /** The longest waiting first. */
  get requestIds(): readonly string[] {
    return [...this.#pending];
  }

  add(requestId: string): void {
    if (this.#pending.has(requestId)) return;
    this.#pending.add(requestId);
    this.#pauseMs = SHORTEST_PAUSE_MS;
    this.#schedule();
  }

  /** The request was granted or has left. */
  remove(requestId: string): void {
    if (this.#pending.delete(requestId)) this.#pauseMs = SHORTEST_PAUSE_MS;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #schedule(): void {
    if (this.#isAsking || this.#isStopped || this.#pending.size === 0) return;
    const dueMs = this.#clock.monotonicMs() + this.#pauseMs;
    // A new request brings the next question forward, never back.
    if (this.#timer !== undefined && this.#dueMs <= dueMs) return;
    this.#timer?.cancel();
    this.#dueMs = dueMs;
    this.#timer = this.#clock.after(this.#pauseMs, () => {
      this.#timer = undefined;
      if (this.#pending.size > 0) void this.#ask();
    });
  }

  async #ask(): Promise<void> {
    this.#isAsking = true;
    this.#pauseMs = Math.min(this.#pauseMs * GROWTH, LONGEST_PAUSE_MS);
    try {
      await this.#askFor(this.requestIds);
    } catch {
      // The next question makes up for it.
    }
    this.#isAsking = false;
    this.#schedule();
  }
}
