/** Whether the store responds to a lock manager. An outage belongs to the connection, and outlasts any one request. */
import type { Clock } from "../../../runtime/clock.ts";
import { isRetryable } from "../../../runtime/temporary-condition.ts";
import type { Engine } from "../../contract/engine.ts";

/** A healthy store can take this long to respond, so a shorter silence is no evidence of an outage. */
export const MIN_SILENCE_MS = 250;

/** All times are monotonic. */
export class StoreContact {
  readonly clock: Clock;
  readonly #engine: Engine;
  /** The time of the last response. An outage cannot have begun earlier. */
  #heardAtMs: number;
  /** For how long requests have waited in vain since then, and the time up to which that has been counted. */
  #silenceMs = 0;
  #countedUntilMs = -Infinity;
  /** When the last probe ended; `Infinity` while one is in flight. */
  #probedAtMs = -Infinity;
  #probingSinceMs = Infinity;

  constructor(engine: Engine) {
    this.clock = engine.clock;
    this.#engine = engine;
    this.#heardAtMs = engine.clock.monotonicMs();
  }

  /** When the first probe since the last response was sent, or `Infinity`. */
  get probingSinceMs(): number {
    return this.#probingSinceMs;
  }

  noteResponse(): void {
    this.#heardAtMs = this.clock.monotonicMs();
    this.#silenceMs = 0;
    this.#probingSinceMs = Infinity;
  }

  /** A request has had no response since `sinceMs`. A period that several requests report is counted once. */
  noteSilence(sinceMs: number): void {
    const nowMs = this.clock.monotonicMs();
    this.#silenceMs += nowMs - Math.max(sinceMs, this.#heardAtMs, this.#countedUntilMs);
    this.#countedUntilMs = nowMs;
  }

  /** The longest that the current outage can have lasted, or 0 if there is no evidence of one. */
  outageMs(): number {
    return this.#silenceMs < MIN_SILENCE_MS ? 0 : this.clock.monotonicMs() - this.#heardAtMs;
  }

  /**
   * Reads `name`, unless there has been a response or a probe within `idleMs`. A queued request sends nothing for
   * seconds, and would not notice that the store has failed.
   */
  async probe(name: string, idleMs: number): Promise<void> {
    const nowMs = this.clock.monotonicMs();
    if (nowMs - Math.max(this.#heardAtMs, this.#probedAtMs) < idleMs) return;
    this.#probingSinceMs = Math.min(this.#probingSinceMs, nowMs);
    this.#probedAtMs = Infinity;
    try {
      await this.#engine.inspect(name, { holdersOnly: true });
      this.noteResponse();
    } catch (error) {
      if (!isRetryable(error)) this.noteResponse();
    }
    this.#probedAtMs = this.clock.monotonicMs();
  }
}
