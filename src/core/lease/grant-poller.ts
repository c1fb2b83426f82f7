/**
 * Replaces wake-ups where they do not arrive. One query finds the waiters that were granted and the holders that were
 * evicted.
 */
import type { Clock, Timer } from "../../runtime/clock.ts";
import { TransientMap } from "../../runtime/transient.ts";

const MIN_INTERVAL_MS = 25;
const MAX_INTERVAL_MS = 500;
const GROWTH = 1.5;

/**
 * A store extends a shorter eviction grace period to this: the time until the next poll, and to replace a dead
 * connection.
 */
export const MIN_POLLED_GRACE_MS: number = 3 * MAX_INTERVAL_MS;

type Poll = (waiters: readonly string[], holders: readonly string[]) => Promise<unknown>;

export class GrantPoller {
  readonly #clock: Clock;
  readonly #poll: Poll;
  /** Request ids and the ends of their leases, after which they are dropped even if `remove` is never called. */
  readonly #waiters = new TransientMap<string, { readonly untilMs: number }>();
  /** In the order in which they were last confirmed. */
  readonly #holders = new TransientMap<string, { readonly untilMs: number; readonly confirmedAtMs: number }>();
  #intervalMs = MIN_INTERVAL_MS;
  #timer: Timer | undefined;
  #dueMs = 0;
  #isPolling = false;
  #isStopped = false;

  /**
   * `poll` reports its findings to the store, which then calls `remove` or `addHolder`. One of its lists may be empty.
   */
  constructor(clock: Clock, poll: Poll) {
    this.#clock = clock;
    this.#poll = poll;
  }

  /** The waiters, oldest first. */
  get requestIds(): readonly string[] {
    return [...this.#waiters.keys()];
  }

  /** Polls for a waiter, with exponential backoff, for the next `ttlMs`. */
  add(requestId: string, ttlMs: number = Infinity): void {
    if (!this.#waiters.has(requestId)) this.#intervalMs = MIN_INTERVAL_MS;
    this.#waiters.set(requestId, { untilMs: this.#clock.monotonicMs() + ttlMs });
    this.#schedule();
  }

  /** Polls for a holder, at the longest interval, for at least the next `ttlMs`. */
  addHolder(requestId: string, ttlMs: number): void {
    const confirmedAtMs = this.#clock.monotonicMs();
    const untilMs = Math.max(this.#holders.get(requestId)?.untilMs ?? -Infinity, confirmedAtMs + ttlMs);
    this.remove(requestId);
    this.#holders.set(requestId, { untilMs, confirmedAtMs });
    this.#schedule();
  }

  remove(requestId: string): void {
    this.#holders.delete(requestId);
    if (this.#waiters.delete(requestId)) this.#intervalMs = MIN_INTERVAL_MS;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #schedule(holderDelayMs = MAX_INTERVAL_MS): void {
    if (this.#isPolling || this.#isStopped || this.#waiters.size + this.#holders.size === 0) return;
    const delayMs = this.#waiters.size > 0 ? this.#intervalMs : holderDelayMs;
    const dueMs = this.#clock.monotonicMs() + delayMs;
    // A new request may advance the next poll but never delays it.
    if (this.#timer !== undefined && this.#dueMs <= dueMs) return;
    this.#timer?.cancel();
    this.#dueMs = dueMs;
    this.#timer = this.#clock.after(delayMs, () => void this.#run());
  }

  async #run(): Promise<void> {
    this.#timer = undefined;
    const [waiters, holders] = [this.#unexpired(this.#waiters), this.#unexpired(this.#holders)];
    if (waiters.length + holders.length === 0) return;
    // The timer may date from an earlier holder. Polling during a short hold would only delay its release.
    const [oldest] = this.#holders.values();
    const earlyMs = (oldest?.confirmedAtMs ?? -Infinity) + MAX_INTERVAL_MS - this.#clock.monotonicMs();
    if (waiters.length === 0 && earlyMs >= 1) return this.#schedule(earlyMs);
    this.#isPolling = true;
    this.#intervalMs = Math.min(this.#intervalMs * GROWTH, MAX_INTERVAL_MS);
    try {
      await this.#poll(waiters, holders);
    } catch {
      // The next poll covers the same requests.
    }
    this.#isPolling = false;
    this.#schedule();
  }

  #unexpired(requests: TransientMap<string, { readonly untilMs: number }>): string[] {
    const nowMs = this.#clock.monotonicMs();
    for (const [requestId, { untilMs }] of requests) if (untilMs <= nowMs) requests.delete(requestId);
    return [...requests.keys()];
  }
}
