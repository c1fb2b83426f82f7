/** Releases and withdrawals: sent again until the store has confirmed them or the lease has run out. */
import type { Alarms } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import type { Clock } from "../../runtime/clock.ts";

const FIRST_RETRY_MS = 20;
const MAX_RETRY_MS = 1_000;

export class ReleaseRetries {
  readonly #clock: Clock;
  readonly #alarms: Alarms;
  /** The functions that give up the releases in flight. */
  readonly #underWay = new Set<() => void>();
  #onIdle: (() => void) | undefined;
  #closed = false;

  constructor(clock: Clock, alarms: Alarms) {
    this.#clock = clock;
    this.#alarms = alarms;
  }

  /**
   * Calls `send` until it resolves. Resolves then, or at `untilMs` (monotonic), when the lease has expired, or when
   * the engine closes. Never rejects.
   */
  release(send: () => Promise<void>, untilMs: number): Promise<void> {
    // An operation that outlasts `close` must not start the timer again.
    if (this.#closed) return send().catch(() => {});
    const { promise, resolve } = Promise.withResolvers<void>();
    let settled = false;
    let backoff: Backoff | undefined;
    const settle = (): void => {
      if (settled) return;
      settled = true;
      lapse.cancel();
      this.#underWay.delete(settle);
      resolve();
      if (this.#underWay.size === 0) this.#onIdle?.();
    };
    const failed = (): void => {
      if (this.#closed) settle();
      if (settled) return;
      backoff ??= new Backoff(this.#clock, FIRST_RETRY_MS, MAX_RETRY_MS);
      this.#alarms.set(this.#clock.monotonicMs() + backoff.next(), () => settled || attempt());
    };
    const attempt = (): void => void send().then(settle, failed);
    // First of all: a store may be at work while we do the rest.
    attempt();
    const lapse = this.#alarms.set(untilMs, settle);
    this.#underWay.add(settle);
    return promise;
  }

  /** Resolves when no release is in flight, or abandons the remaining ones after `patienceMs`. */
  async finish(patienceMs: number): Promise<void> {
    await new Promise<void>((resolve) => {
      const alarm = this.#alarms.set(this.#clock.monotonicMs() + patienceMs, resolve);
      this.#onIdle = () => {
        alarm.cancel();
        resolve();
      };
      if (this.#underWay.size === 0) this.#onIdle();
    });
    this.#closed = true;
    for (const giveUp of this.#underWay.values()) giveUp();
  }
}
