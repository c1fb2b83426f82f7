/** The time for which a failed operation is repeated, because stale connections may be the only cause. */
import type { Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";

export const RECONNECT_MS = 2_000;
/** A blocked event loop cannot reconnect, so a block of any length counts as one tick. */
const TICK_MS = 125;

interface Timing {
  readonly clock: Clock;
  readonly alarms: Alarms;
}

export class ReconnectAllowance {
  #leftMs = RECONNECT_MS;

  constructor(timing: Timing) {
    this.#scheduleTick(timing);
  }

  get isUsedUp(): boolean {
    return this.#leftMs <= 0;
  }

  #scheduleTick(timing: Timing): void {
    timing.alarms.set(timing.clock.monotonicMs() + TICK_MS, () => {
      this.#leftMs -= TICK_MS;
      if (!this.isUsedUp) this.#scheduleTick(timing);
    });
  }
}
