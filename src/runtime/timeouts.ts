/** Timeouts for I/O. They share one timer, and a blocked event loop does not count as a silent server. */
import type { Clock, Timer } from "./clock.ts";
import { TransientSet } from "./transient.ts";

/** A pending reply. */
export interface AwaitedReply {
  readonly untilMs: number;
  readonly expire: () => void;
}

/** A timer that fires this late indicates a blocked event loop. */
const LATE_MS = 5;
/** The maximum additional wait for replies after the event loop was blocked. */
const MAX_EXTENSION_MS = 1_000;

export class Timeouts {
  readonly #clock: Clock;
  /** In the order in which they were added. */
  readonly #replies = new TransientSet<AwaitedReply>();
  #timer: Timer | undefined;
  #timerAtMs = Infinity;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Calls `expire` after `timeoutMs`, unless the reply is removed first. A caller that has just read the clock can pass
   * `nowMs`.
   */
  add(timeoutMs: number, expire: () => void, nowMs: number = this.#clock.monotonicMs()): AwaitedReply {
    const reply = { untilMs: nowMs + timeoutMs, expire };
    this.#replies.add(reply);
    if (reply.untilMs < this.#timerAtMs) this.#setTimer(reply.untilMs, timeoutMs);
    return reply;
  }

  /** Removes a reply that has arrived. Returns false if it has already expired. */
  remove(reply: AwaitedReply): boolean {
    return this.#replies.delete(reply);
  }

  /** Expires everything now. */
  clear(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#timerAtMs = Infinity;
    this.#expireUntil(Infinity);
  }

  #setTimer(atMs: number, delayMs: number): void {
    this.#timer?.cancel();
    this.#timerAtMs = atMs;
    this.#timer = this.#clock.after(delayMs, () => this.#timerFired());
  }

  #timerFired(): void {
    const nowMs = this.#clock.monotonicMs();
    const lateMs = nowMs - this.#timerAtMs;
    if (lateMs <= LATE_MS) {
      this.#expireDue(nowMs);
      return;
    }
    // After a block, the event loop runs timers before it reads the responses that arrived meanwhile.
    this.#timer = this.#clock.after(Math.min(lateMs, MAX_EXTENSION_MS), () => this.#expireDue(nowMs));
  }

  /** Replies do not reset the timer. When it fires, it is set again for the next timeout. */
  #expireDue(dueMs: number): void {
    this.#timer = undefined;
    this.#timerAtMs = Infinity;
    const nextMs = this.#expireUntil(dueMs);
    if (nextMs < this.#timerAtMs) this.#setTimer(nextMs, Math.max(0, Math.ceil(nextMs - this.#clock.monotonicMs())));
  }

  /** Expires what was due at `dueMs`. Returns when the next reply is due. */
  #expireUntil(dueMs: number): number {
    const due: AwaitedReply[] = [];
    let nextMs = Infinity;
    for (const reply of this.#replies) {
      if (reply.untilMs > dueMs) nextMs = Math.min(nextMs, reply.untilMs);
      else due.push(reply);
    }
    for (const reply of due) if (this.remove(reply)) reply.expire();
    return nextMs;
  }
}

/** A single timeout, for code outside the hot path. It does not keep the process alive. */
export function startTimeout(clock: Clock, timeoutMs: number, expire: () => void): Timer {
  const timeouts = new Timeouts(clock);
  const reply = timeouts.add(timeoutMs, expire);
  return {
    cancel: () => {
      if (timeouts.remove(reply)) timeouts.clear();
    },
  };
}

/**
 * Settles like `work`, or rejects after `timeoutMs` with the result of `expire`, which should also abort the work.
 * After a blocked event loop it waits up to one more second for a response that has already arrived. It does not keep
 * the process alive.
 */
export function withTimeout<T>(clock: Clock, timeoutMs: number, work: Promise<T>, expire: () => Error): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = startTimeout(clock, timeoutMs, () => reject(expire()));
    work.finally(() => timer.cancel()).then(resolve, reject);
  });
}

/** Resolves when `event` has settled or `timeoutMs` has passed. */
export async function waitAtMost(clock: Clock, timeoutMs: number, event: Promise<unknown>): Promise<void> {
  await withTimeout(clock, timeoutMs, event, () => new Error("timeout")).catch(() => {});
}
