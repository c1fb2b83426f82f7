/**
 * Decides when fault injection pauses. The liveness check counts only undisturbed time, so without pauses it could never fail. There is a
 * full quiet period at regular intervals, and another whenever a request is overdue, so that a stall cannot hide between two of them.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Period } from "../../../engine-kit/history/checks/starvation.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import type { Fleet } from "./fleet.ts";
import type { Deployment } from "./deployment.ts";

const FAULTS_BETWEEN_MS = 30_000;
const POLL_INTERVAL_MS = 100;

/** The longest backoff and reconnect. The checks themselves account for longer leases that were granted during a fault. */
const MAX_RECOVERY_MS = 4_000;

/** How long the effects of a fault last after it is undone: reconnects, and leases granted during it. */
export const settleMs = ({ ttlMs, roundingMs }: Deployment): number =>
  Math.min(ttlMs, MAX_RECOVERY_MS) + roundingMs + 500;

/** How long a free lock may go ungranted, in undisturbed time. */
export const livenessBoundMs = ({ ttlMs, roundingMs }: Pick<Deployment, "ttlMs" | "roundingMs">): number =>
  3 * ttlMs + roundingMs + 4_000;

export class QuietPeriods {
  /** No client fault overlaps these either, not even a burst, which legitimately delays one client. */
  readonly periods: Period[] = [];
  readonly #deployment: Deployment;
  readonly #fleet: Fleet;
  readonly #faults = new Set<Promise<void>>();
  #current: Promise<void> | undefined;
  #lastFullMs = systemClock.monotonicMs();

  constructor(deployment: Deployment, fleet: Fleet) {
    this.#deployment = deployment;
    this.#fleet = fleet;
  }

  /** Injects a fault, after the quiet period if one is due or in progress. */
  async inject(fault: () => Promise<void>): Promise<void> {
    const nowMs = systemClock.monotonicMs();
    const overdueMs = nowMs - this.#deployment.ttlMs - settleMs(this.#deployment);
    const betweenMs = Math.max(FAULTS_BETWEEN_MS, 2 * livenessBoundMs(this.#deployment));
    if (nowMs - this.#lastFullMs > betweenMs) this.#current ??= this.#keepQuiet(() => true);
    const isOverdue = (): boolean => this.#fleet.waitingSinceMs < overdueMs;
    if (isOverdue()) this.#current ??= this.#keepQuiet(isOverdue);
    if (this.#current !== undefined) await this.#current;
    const running = fault();
    this.#faults.add(running);
    await running.finally(() => this.#faults.delete(running));
  }

  /** Keeps the workers running until the current waiters are served. A starved waiter would be served once the others stop. */
  finish(): Promise<void> {
    const nowMs = systemClock.monotonicMs();
    return this.#keepQuiet(() => this.#fleet.waitingSinceMs < nowMs);
  }

  async #keepQuiet(isNeeded: () => boolean): Promise<void> {
    await Promise.allSettled(this.#faults);
    const fromMs = systemClock.monotonicMs();
    let leftMs = settleMs(this.#deployment) + livenessBoundMs(this.#deployment) + 1_000;
    for (; leftMs > 0 && isNeeded(); leftMs -= POLL_INTERVAL_MS) await sleep(POLL_INTERVAL_MS);
    if (leftMs <= 0) this.#lastFullMs = systemClock.monotonicMs();
    this.periods.push({ fromMs, toMs: systemClock.monotonicMs() });
    this.#current = undefined;
  }
}
