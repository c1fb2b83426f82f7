/** The holds of one lock manager: their alarms, the watch on the clocks, their end, and what keeps the process alive. */
import { Alarms } from "../../runtime/alarms.ts";
import type { Clock, Timer } from "../../runtime/clock.ts";
import type { Traits } from "../contract/engine.ts";
import type { LossReason } from "../../runtime/errors.ts";
import { Drain, type DrainedHold } from "./drain.ts";
import type { ManagedEngine } from "./managed-engine.ts";

/** How often the two clocks are compared while something is held. A suspended machine is noticed this soon after it wakes. */
const CLOCK_CHECK_MS = 1_000;

interface KeptHold extends DrainedHold {
  end(reason: LossReason): Promise<void>;
  checkClocks(): void;
}

export class HoldKeeper {
  readonly engine: ManagedEngine;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly traits: Traits;
  /** False where the engine renews by itself, or the session with its server. */
  readonly renews: boolean;
  /** Whether the process may be terminated as soon as the manager has closed. */
  closesOnSignal = false;
  readonly #holds = new Set<KeptHold>();
  readonly #drains = new Set<Drain>();
  #runningWork = 0;
  #underWay = 0;
  #alive: Timer | undefined;
  #checkingClocks = false;

  constructor(engine: ManagedEngine) {
    const { clock, traits, renewsItself } = engine;
    this.engine = engine;
    this.clock = clock;
    this.alarms = new Alarms(clock);
    this.traits = traits;
    this.renews = traits.lease === "lease" && renewsItself !== true;
  }

  add(hold: KeptHold): void {
    this.#holds.add(hold);
    if (!this.#checkingClocks) this.#checkClocksLater();
    for (const drain of this.#drains) {
      drain.waitFor(hold);
      drain.scheduleNotice(hold);
    }
  }

  remove(hold: KeptHold): void {
    this.#holds.delete(hold);
    for (const drain of this.#drains) drain.remove(hold);
    this.#finishIfIdle();
  }

  /** The current graceful shutdown no longer waits for `holds`. */
  exempt(holds: readonly KeptHold[]): void {
    for (const drain of this.#drains) for (const hold of holds) drain.remove(hold);
    this.#finishIfIdle();
  }

  /** Makes a graceful shutdown wait for work that can outlive its lock. The returned function ends that, and is idempotent. */
  beginWork(): () => void {
    let isRunning = true;
    this.#runningWork++;
    return () => {
      if (isRunning) this.#runningWork--;
      isRunning = false;
      this.#finishIfIdle();
    };
  }

  #finishIfIdle(): void {
    if (this.#runningWork === 0) for (const drain of this.#drains) if (drain.isIdle) drain.end();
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

  /** Resolves when running work and the locks granted since `sinceMs` have ended, or after `lengthMs`. Any drain ends the others. */
  finish(lengthMs: number, sinceMs: number = -Infinity): Promise<void> {
    return new Promise((resolve) => {
      const drain = new Drain(this.alarms, this.clock.monotonicMs(), lengthMs, () => {
        this.#drains.delete(drain);
        resolve();
        for (const other of this.#drains) other.end();
      });
      this.#drains.add(drain);
      // Two passes, because a holder may release its lock as soon as it is told.
      for (const hold of this.#holds) if (hold.grantedAtMs >= sinceMs) drain.waitFor(hold);
      for (const hold of this.#holds) drain.scheduleNotice(hold);
      if (lengthMs === 0) drain.end();
      else this.#finishIfIdle();
    });
  }

  /** Ends all holds. Their releases are under way then. */
  endAll(reason: LossReason): void {
    for (const hold of this.#holds) void hold.end(reason);
  }

  close(): void {
    for (const drain of this.#drains) drain.end();
    this.alarms.clear();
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
