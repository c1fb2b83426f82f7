/** Enforces `waitMs` and `storeWaitMs`. The request retries without a limit of its own, until this ends it. */
import type { Alarm, Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError, NOT_ANSWERED } from "../../runtime/errors.ts";
import type { WaitLimits } from "./wait-limits.ts";
import type { Stopwatch } from "./stopwatch.ts";
import { MAX_RESPONSE_MS } from "./contact.ts";
import type { WatchedObstacle } from "./call-progress.ts";

/** The shortest `storeWaitMs`, and the shortest interval between probes. */
export const MIN_STORE_WAIT_MS = 250;
/** The store is probed when it has not been heard from for this share of `storeWaitMs`. */
const IDLE_SHARE = 0.1;
/** A waiter probes this long before its `waitMs` ends, so that a store that has fallen silent is not taken for a holder. */
export const LAST_PROBE_MS: number = MAX_RESPONSE_MS + MIN_STORE_WAIT_MS;
/** How often a timeout that has been postponed is considered again. */
const POSTPONE_MS = 25;

interface Call {
  readonly limits: WaitLimits;
  readonly obstacle: WatchedObstacle;
}

export interface Timing {
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly stopwatch: Stopwatch;
}

const expiredWaits = new WeakMap<object, number>();

/** If `error` reports the end of a `storeWaitMs`, returns its length. Such an error must not be retried. */
export function expiredStoreWaitMs(error: unknown): number | undefined {
  return error instanceof Error ? expiredWaits.get(error) : undefined;
}

/**
 * Watches both limits of one call with a single alarm. Calls `expire` without an error at `untilMs` (monotonic), the end
 * of `waitMs`, and with one when the store has been unavailable for `storeWaitMs` without interruption.
 */
export class WaitWatch {
  readonly #call: Call;
  readonly #untilMs: number;
  readonly #timing: Timing;
  readonly #expire: (storeError?: Error) => void;
  /** How far the stopwatch was behind the clock when the first step of the call began. */
  readonly #firstLagMs: number;
  /** When `storeWaitMs` began. On the stopwatch. */
  #startMs: number;
  /** When each limit is checked next. Monotonic. */
  #storeCheckMs: number;
  #endCheckMs: number;
  #alarm: Alarm | undefined;

  constructor(call: Call, untilMs: number, timing: Timing, expire: (storeError?: Error) => void) {
    this.#call = call;
    this.#untilMs = untilMs;
    this.#timing = timing;
    this.#expire = expire;
    const nowMs = timing.clock.monotonicMs();
    this.#startMs = timing.stopwatch.nowMs(nowMs);
    this.#firstLagMs = nowMs - this.#startMs - call.obstacle.blockedMs;
    this.#storeCheckMs = nowMs + this.#storePauseMs(0);
    this.#endCheckMs = untilMs - LAST_PROBE_MS > nowMs ? untilMs - LAST_PROBE_MS : untilMs;
    this.#schedule();
  }

  cancel(): void {
    this.#alarm?.cancel();
    if (this.#untilMs === Infinity) return;
    const nowMs = this.#timing.clock.monotonicMs();
    this.#call.obstacle.blockedMs = nowMs - this.#timing.stopwatch.nowMs(nowMs) - this.#firstLagMs;
  }

  #schedule(): void {
    const atMs = Math.min(this.#endCheckMs, this.#storeCheckMs);
    if (atMs === Infinity) return;
    this.#alarm = this.#timing.alarms.set(atMs, () =>
      atMs === this.#endCheckMs ? this.#checkEnd() : this.#checkStore(),
    );
  }

  /** A timeout without any response is an outage, so the store gets back the time for which the event loop was blocked. */
  #checkEnd(): void {
    const { clock, stopwatch } = this.#timing;
    const { obstacle } = this.#call;
    if (this.#endCheckMs < this.#untilMs) {
      obstacle.probe(MIN_STORE_WAIT_MS);
      this.#endCheckMs = this.#untilMs;
    } else {
      const owedMs = Math.floor(this.#untilMs - this.#firstLagMs - stopwatch.nowMs());
      if (owedMs <= 0 || !obstacle.isUndecided) return this.#expire();
      this.#endCheckMs = clock.monotonicMs() + Math.min(owedMs, POSTPONE_MS);
    }
    this.#schedule();
  }

  #checkStore(): void {
    const { clock, stopwatch } = this.#timing;
    const { limits, obstacle } = this.#call;
    if (limits.outlastsRecovery && obstacle.isRecovering) this.#startMs = stopwatch.nowMs();
    const waitedMs = Math.ceil(Math.min(stopwatch.nowMs() - this.#startMs, obstacle.silenceMs));
    if (waitedMs >= limits.storeWaitMs) return this.#expire(storeWaitError(this.#call));
    obstacle.probe(this.#idleMs);
    this.#storeCheckMs = clock.monotonicMs() + this.#storePauseMs(waitedMs);
    this.#schedule();
  }

  /** The time until the next check of the store. `Infinity` if `storeWaitMs` is. */
  #storePauseMs(waitedMs: number): number {
    return Math.min(this.#idleMs / 2, this.#call.limits.storeWaitMs - waitedMs);
  }

  get #idleMs(): number {
    return Math.max(MIN_STORE_WAIT_MS, this.#call.limits.storeWaitMs * IDLE_SHARE);
  }
}

function storeWaitError({ limits: { storeWaitMs }, obstacle }: Call): EngineUnavailableError {
  const { explanation = NOT_ANSWERED, lastRefusal: cause } = obstacle;
  const message = `the store was unavailable for ${storeWaitMs} ms (storeWaitMs): ${explanation}`;
  const error = new EngineUnavailableError(message, cause && { cause });
  expiredWaits.set(error, storeWaitMs);
  return error;
}
