/** How far one call has come. That decides whether it may start again after a failure, and what it returns. */
import type { Alarm } from "../../runtime/alarms.ts";
import type { JobResult } from "../job.ts";

/**
 * - `unlocked`: reading the job's status, or requesting its lock.
 * - `preparing`: holding the lock. A failure leaves the period due, so the call may start again.
 * - `claiming`: the claim may exist, but the callback has not started.
 * - `running`: the callback has started, so the call must not start again.
 * - `settled`: the result stands, even if the lock is lost while the end is recorded.
 * - `abandoned`: the call has rejected after `storeWaitMs`, and only the release remains.
 */
type Stage = "unlocked" | "preparing" | "claiming" | "running" | "settled" | "abandoned";

const TRANSITIONS: Readonly<Record<Stage, readonly Stage[]>> = {
  unlocked: ["preparing"],
  preparing: ["unlocked", "claiming", "running", "settled", "abandoned"],
  claiming: ["unlocked", "running"],
  running: ["settled"],
  settled: [],
  abandoned: [],
};

export class RunState<T> {
  /** How long the callback ran. */
  durationMs: number | undefined;
  /** Settles the call when `storeWaitMs` ends, while the cleanup continues. */
  readonly early: PromiseWithResolvers<JobResult<T>> = Promise.withResolvers();
  earlyAlarm: Alarm | undefined;
  #stage: Stage = "unlocked";

  isIn(...stages: Stage[]): boolean {
    return stages.includes(this.#stage);
  }

  /** Does nothing if `next` cannot follow the current stage. */
  enter(next: Stage): void {
    if (TRANSITIONS[this.#stage].includes(next)) this.#stage = next;
  }
}
