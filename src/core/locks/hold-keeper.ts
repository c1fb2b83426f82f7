/** The holds of one lock manager: their alarms, the watch on the clocks, their end, and what keeps the process alive. */
import { type Alarm, Alarms } from "../../runtime/alarms.ts";
import type { Clock, Timer } from "../../runtime/clock.ts";
import type { Engine, Traits } from "../contract/engine.ts";
import type { LossReason } from "../../runtime/errors.ts";
import type { Hold } from "./hold.ts";

/** How often the two clocks are compared while something is held. A suspended machine is noticed this soon after it wakes. */
const CLOCK_CHECK_MS = 1_000;
/** The share of the time to finish for which holders are told that it ends. */
const NOTICE_SHARE = 0.1;

/** The time in which what is held may finish. */
interface Finishing {
  readonly lengthMs: number;
  /** Monotonic. */
  readonly endsAtMs: number;
  readonly alarm: Alarm;
}

export class HoldKeeper {
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly traits: Traits;
  /** False where the engine renews by itself, or the session with its server. */
  readonly renews: boolean;
  readonly #holds = new Set<Hold>();
  readonly #finished = Promise.withResolvers<void>();
  #finishing: Finishing | undefined;
  #underWay = 0;
  #alive: Timer | undefined;
  #checkingClocks = false;

  constructor({ clock, traits, renewsItself }: Engine) {
    this.clock = clock;
    this.alarms = new Alarms(clock);
    this.traits = traits;
    this.renews = traits.lease === "lease" && renewsItself !== true;
  }

  add(hold: Hold): void {
    this.#holds.add(hold);
    if (!this.#checkingClocks) this.#checkClocksLater();
    if (this.#finishing !== undefined) this.#giveNotice(hold, this.#finishing);
  }

  remove(hold: Hold): void {
    this.#holds.delete(hold);
    if (this.#finishing !== undefined && this.#holds.size === 0) this.#finished.resolve();
  }

  /** Keeps the process alive while `work` is under way. */
  during<T>(work: Promise<T>): Promise<T> {
    if (this.#underWay++ === 0) this.#alive = this.clock.stayAlive();
    work.then(this.#done, this.#done);
    return work;
  }

  readonly #done = (): void => {
    if (--this.#underWay > 0) return;
    this.#alive?.cancel();
    this.#alive = undefined;
  };

  /**
   * Lets the holders finish: resolves when nothing is held any more, or after `lengthMs`. Called again, it can only make that
   * time end sooner.
   */
  finish(lengthMs: number): Promise<void> {
    const endsAtMs = this.clock.monotonicMs() + lengthMs;
    if (this.#finishing === undefined || endsAtMs < this.#finishing.endsAtMs) {
      this.#finishing?.alarm.cancel();
      this.#finishing = { lengthMs, endsAtMs, alarm: this.alarms.set(endsAtMs, this.#finished.resolve) };
      for (const hold of this.#holds) this.#giveNotice(hold, this.#finishing);
    }
    if (this.#holds.size === 0 || lengthMs === 0) this.#finished.resolve();
    return this.#finished.promise;
  }

  /** Ends all holds. Their releases are under way then. */
  endAll(reason: LossReason): void {
    for (const hold of this.#holds) void hold.end(reason);
  }

  close(): void {
    this.alarms.clear();
  }

  #giveNotice(hold: Hold, { lengthMs, endsAtMs }: Finishing): void {
    const noticeMs = hold.isElection ? lengthMs : Math.max(hold.graceMs, lengthMs * NOTICE_SHARE);
    if (noticeMs >= lengthMs) hold.giveNotice("closing");
    else this.alarms.set(endsAtMs - noticeMs, () => hold.giveNotice("closing"));
  }

  #checkClocksLater(): void {
    this.#checkingClocks = true;
    this.alarms.set(this.clock.monotonicMs() + CLOCK_CHECK_MS, () => {
      this.#checkingClocks = false;
      for (const hold of this.#holds) hold.checkClocks();
      if (this.#holds.size > 0) this.#checkClocksLater();
    });
  }
}
