/** Measures the time for which the event loop has run. A blocked client cannot hear the store, however fast that is. */
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";

/** Up to this much of each block goes unnoticed. */
const TICK_MS = 125;
/** A tick that is later than this indicates a blocked event loop. */
const LATE_MS = 5;

export class Stopwatch {
  readonly #clock: Clock;
  readonly #alarms: Alarms;
  #tick: Alarm | undefined;
  #users = 0;
  #blockedMs = 0;
  #pauses = 0;
  #pausedAtMs: number | undefined;

  constructor(clock: Clock, alarms: Alarms) {
    this.#clock = clock;
    this.#alarms = alarms;
  }

  /**
   * The monotonic time, less the pauses, and the blocks that occurred between a `start` and its `stop`. A caller that has
   * just read the clock can pass `monoMs`.
   */
  nowMs(monoMs: number = this.#clock.monotonicMs()): number {
    if (this.#pausedAtMs !== undefined) return this.#pausedAtMs;
    const unblockedUntilMs = (this.#tick?.atMs ?? Infinity) + LATE_MS;
    return Math.min(monoMs, unblockedUntilMs) - this.#blockedMs;
  }

  start(): void {
    this.#users++;
    if (this.#tick === undefined) this.#scheduleTick();
  }

  stop(): void {
    this.#users--;
  }

  /** Treats the time until `wait` settles like a block. Pauses may overlap. */
  pauseDuring(wait: Promise<unknown>): void {
    const pausedAtMs = (this.#pausedAtMs = this.nowMs());
    this.#pauses++;
    const resume = (): void => {
      if (--this.#pauses > 0) return;
      this.#pausedAtMs = undefined;
      this.#blockedMs += this.nowMs() - pausedAtMs;
    };
    wait.then(resume, resume);
  }

  #scheduleTick(): void {
    this.#tick = this.#alarms.set(this.#clock.monotonicMs() + TICK_MS, () => {
      this.#blockedMs = this.#clock.monotonicMs() - this.nowMs();
      this.#tick = undefined;
      if (this.#users > 0) this.#scheduleTick();
    });
  }
}
