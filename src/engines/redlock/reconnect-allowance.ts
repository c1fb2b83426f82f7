/** The time for which a failed operation is repeated, because stale connections may be the only cause. */
import type { Clock } from "../../runtime/clock.ts";

export const RECONNECT_MS = 2_000;
/** A blocked event loop cannot reconnect, so one pause between two checks never uses the whole allowance. */
const MAX_STEP_MS = RECONNECT_MS / 2;

export class ReconnectAllowance {
  readonly #clock: Clock;
  #leftMs = RECONNECT_MS;
  #checkedAtMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#checkedAtMs = clock.monotonicMs();
  }

  /** Deducts the time since the previous check, and returns whether any is left. */
  check(): boolean {
    const nowMs = this.#clock.monotonicMs();
    this.#leftMs -= Math.min(nowMs - this.#checkedAtMs, MAX_STEP_MS);
    this.#checkedAtMs = nowMs;
    return this.#leftMs > 0;
  }
}
