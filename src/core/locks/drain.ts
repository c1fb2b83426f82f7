/** The period of a graceful shutdown in which holders may finish. */
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { LossReason } from "../../runtime/errors.ts";

/** The share of the period for which holders know that it is about to end. */
const NOTICE_SHARE = 0.1;

export interface DrainedHold {
  readonly graceMs: number;
  readonly isElection: boolean;
  /** Monotonic. */
  readonly grantedAtMs: number;
  giveNotice(reason: LossReason): void;
}

export class Drain {
  readonly #alarms: Alarms;
  readonly #lengthMs: number;
  readonly #endsAtMs: number;
  readonly #awaited = new Set<DrainedHold>();
  readonly #pendingAlarms: Alarm[];
  readonly #onEnd: () => void;

  constructor(alarms: Alarms, nowMs: number, lengthMs: number, onEnd: () => void) {
    this.#alarms = alarms;
    this.#lengthMs = lengthMs;
    this.#endsAtMs = nowMs + lengthMs;
    this.#onEnd = onEnd;
    this.#pendingAlarms = [alarms.set(this.#endsAtMs, () => this.end())];
  }

  get isIdle(): boolean {
    return this.#awaited.size === 0;
  }

  waitFor(hold: DrainedHold): void {
    this.#awaited.add(hold);
  }

  remove(hold: DrainedHold): void {
    this.#awaited.delete(hold);
  }

  /** A leader is told immediately, because a term has no end of its own. */
  scheduleNotice(hold: DrainedHold): void {
    const noticeMs = hold.isElection ? Infinity : Math.max(hold.graceMs, this.#lengthMs * NOTICE_SHARE);
    if (noticeMs >= this.#lengthMs) hold.giveNotice("closing");
    else this.#pendingAlarms.push(this.#alarms.set(this.#endsAtMs - noticeMs, () => hold.giveNotice("closing")));
  }

  end(): void {
    for (const alarm of this.#pendingAlarms) alarm.cancel();
    this.#onEnd();
  }
}
