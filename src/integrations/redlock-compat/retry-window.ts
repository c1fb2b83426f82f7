/**
 * The retries of one operation. Time spent in Holdfast's queue counts as the attempts that `redlock` would have made
 * meanwhile.
 */
import { sleep, systemClock } from "../../runtime/clock.ts";
import { type ExecutionStats, noQuorum } from "./errors.ts";
import type { Settings } from "./input.ts";

const MAX_RECORDED_ATTEMPTS = 10_000;

export class RetryWindow {
  readonly attempts: Promise<ExecutionStats>[] = [];
  readonly #settings: Settings;
  readonly #periodMs: number;
  #retries: number;

  constructor(settings: Settings, periodMs: number = settings.retryDelay) {
    this.#settings = settings;
    this.#periodMs = Math.max(1, periodMs);
    this.#retries = settings.retryCount < 0 ? Infinity : settings.retryCount;
  }

  get remainingMs(): number {
    return this.#retries > 0 ? this.#retries * this.#periodMs : 0;
  }

  record(stats: Promise<ExecutionStats>): void {
    if (this.attempts.length < MAX_RECORDED_ATTEMPTS) this.attempts.push(stats);
  }

  waited(ms: number, stats: () => Promise<ExecutionStats>): void {
    const retries = Math.min(this.#retries, Math.floor(ms / this.#periodMs));
    this.#retries -= retries;
    for (let n = 0; n < Math.min(retries, MAX_RECORDED_ATTEMPTS); n++) this.record(stats());
  }

  /**
   * Waits for the next retry, or throws `ExecutionError` if none is left. A retry that `maxDelayMs` brings forward is
   * not counted, so that the caller does not give up sooner.
   */
  async retry(cause: unknown, maxDelayMs: number = Infinity): Promise<void> {
    if (this.#retries <= 0) throw noQuorum(this.attempts, cause);
    const { retryDelay, retryJitter } = this.#settings;
    const delayMs = retryDelay + (systemClock.random() * 2 - 1) * retryJitter;
    const isEarly = maxDelayMs < delayMs;
    if (!isEarly) this.#retries--;
    const alive = systemClock.stayAlive();
    await sleep(systemClock, Math.min(delayMs, maxDelayMs));
    alive.cancel();
  }
}
