/** Releases and withdrawals: sent again until the store has confirmed them or the lease has run out. */
import { type Alarm, Alarms } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import type { Clock } from "../../runtime/clock.ts";
import { ClientClosedError, warnOfClosedClient } from "../../runtime/closed-client.ts";
import { waitAtMost } from "../../runtime/timeouts.ts";

const FIRST_RETRY_MS = 20;
const MAX_RETRY_MS = 1_000;
/** How long Linux retransmits, and thus how long a command can stay in the network. */
export const MAX_DELIVERY_MS: number = 15 * 60_000;
/** How long a removal is repeated after the store has first confirmed it. */
const REPEAT_FOR_MS = 60_000;
/** The pause between repetitions, as a share of the time since then. */
const REPEAT_PAUSE_SHARE = 0.25;
/** How long a command that arrives late can lock its name. */
const MAX_REPEAT_PAUSE_MS = 4_000;

/** A release that has failed at least once. */
interface Retry {
  /** Resolves when the release has ended. */
  readonly ended: Promise<void>;
  /** Skips the current pause. */
  hurry(): void;
}

export class ReleaseRetries {
  readonly #clock: Clock;
  readonly #alarms: Alarms;
  /** One alarm for each release in flight, which abandons it. */
  readonly #deadlines: Alarms;
  readonly #retriesByName = new Map<string, Set<Retry>>();
  #idle: PromiseWithResolvers<void> | undefined;
  #isFinishing = false;
  #closed = false;

  constructor(clock: Clock, alarms: Alarms) {
    this.#clock = clock;
    this.#alarms = alarms;
    this.#deadlines = new Alarms(clock);
  }

  /**
   * Calls `send` until it resolves. Resolves then, or at `untilMs` (monotonic), when the lease has expired, or when
   * the engine closes. If the application has closed its client, it resolves immediately, and the retries continue in
   * case the client is reconnected. Never rejects. With `name`, `hurry` and `unconfirmed` apply to it.
   */
  release(send: () => Promise<void>, untilMs: number, name?: string): Promise<void> {
    // An operation that outlasts `close` must not start the timer again.
    if (this.#closed) return send().catch(() => {});
    const { promise, resolve } = Promise.withResolvers<void>();
    let settled = false;
    let backoff: Backoff | undefined;
    let pause: Alarm | undefined;
    let unlist: (() => void) | undefined;
    const settle = (): void => {
      if (settled) return;
      settled = true;
      unlist?.();
      lapse.cancel();
      resolve();
      if (!this.#deadlines.isEmpty) return;
      this.#idle?.resolve();
      this.#idle = undefined;
    };
    const failed = (error: unknown): void => {
      if (error instanceof ClientClosedError) {
        warnOfClosedClient(error, "a lock or a waiting request cannot be released and is left to expire");
        resolve();
        if (this.#isFinishing) settle();
      }
      if (this.#closed) settle();
      if (settled) return;
      backoff ??= new Backoff(this.#clock, FIRST_RETRY_MS, MAX_RETRY_MS);
      pause = this.#alarms.set(this.#clock.monotonicMs() + backoff.next(), endPause);
      if (name !== undefined) unlist ??= this.#list(name, { ended: promise, hurry: endPause });
    };
    const endPause = (): void => {
      if (pause === undefined || settled) return;
      pause.cancel();
      pause = undefined;
      attempt();
    };
    const attempt = (): void => void send().then(settle, failed);
    // Sent first, so that the store works while the rest is set up.
    attempt();
    const lapse = this.#deadlines.set(untilMs, settle);
    return promise;
  }

  /** Lets `finish` wait for `work` as for a release, whatever its outcome. */
  include(work: Promise<unknown>, untilMs: number): Promise<void> {
    const settled = work.then(
      () => {},
      () => {},
    );
    return this.release(() => settled, untilMs);
  }

  /** Sends the failed releases of `name` now, because the store responds again. */
  hurry(name: string): void {
    for (const retry of this.#retriesByName.get(name) ?? []) retry.hurry();
  }

  /** Resolves when the releases of `name` that have failed so far have ended. Undefined if there are none. */
  unconfirmed(name: string): Promise<unknown> | undefined {
    const retries = this.#retriesByName.get(name);
    return retries && Promise.all([...retries].map(({ ended }) => ended));
  }

  /** Returns the function that removes `retry` again. */
  #list(name: string, retry: Retry): () => void {
    const retries = this.#retriesByName.get(name) ?? new Set();
    this.#retriesByName.set(name, retries.add(retry));
    return () => {
      retries.delete(retry);
      if (retries.size === 0) this.#retriesByName.delete(name);
    };
  }

  /**
   * Keeps removing a request that has ended, but whose command got no response. A frozen server or a proxy can execute
   * that command after the first removal, and the lock would then be held by nobody. `close` does not wait for this.
   */
  repeat(remove: () => Promise<void>): void {
    const giveUpAtMs = this.#clock.monotonicMs() + MAX_DELIVERY_MS;
    let firstConfirmedAtMs: number | undefined;
    const removeAfter = (pauseMs: number): void => {
      const atMs = this.#clock.monotonicMs() + Math.max(MAX_RETRY_MS, pauseMs);
      if (this.#isFinishing || atMs > giveUpAtMs) return;
      this.#alarms.set(atMs, () => void remove().then(confirmed, () => removeAfter(MAX_RETRY_MS)));
    };
    const confirmed = (): void => {
      firstConfirmedAtMs ??= this.#clock.monotonicMs();
      const elapsedMs = this.#clock.monotonicMs() - firstConfirmedAtMs;
      if (elapsedMs < REPEAT_FOR_MS) removeAfter(Math.min(elapsedMs * REPEAT_PAUSE_SHARE, MAX_REPEAT_PAUSE_MS));
    };
    removeAfter(MAX_RETRY_MS);
  }

  /** Resolves when no release is in flight. */
  idle(): Promise<void> {
    return this.#deadlines.isEmpty ? Promise.resolve() : (this.#idle ??= Promise.withResolvers()).promise;
  }

  /**
   * Resolves when no release is in flight, or abandons the remaining ones after `patienceMs`. After a blocked event loop,
   * they have up to a second more, because they may not have been sent yet.
   */
  async finish(patienceMs: number): Promise<void> {
    this.#isFinishing = true;
    await waitAtMost(this.#clock, patienceMs, this.idle());
    this.#closed = true;
    this.#deadlines.flush();
  }
}
