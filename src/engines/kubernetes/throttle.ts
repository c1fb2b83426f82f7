/**
 * Decides how long requests pause after the API server has refused one with 429 or 503. Behind a load balancer, the
 * refusal may come from a single draining server, so obeying a long `Retry-After` would cost locks for no reason.
 */
import type { IncomingMessage } from "node:http";
import type { Clock } from "../../runtime/clock.ts";

const MIN_PAUSE_MS = 1_000;
const MAX_PAUSE_MS = 60_000;
/** Leaves time for a second attempt within the command timeout, so that one refusal fails no operation. */
const MAX_SHARE_OF_TIMEOUT = 0.7;
const FIRST_URGENT_PAUSE_MS = 100;

export function asksToRetry({ statusCode = 0, headers }: IncomingMessage): boolean {
  return statusCode === 429 || statusCode === 503 || (statusCode >= 500 && headers["retry-after"] !== undefined);
}

export class Throttle {
  readonly #clock: Clock;
  readonly #maxPauseMs: number;
  /** Monotonic. */
  #untilMs = -Infinity;

  constructor(clock: Clock, commandTimeoutMs: number) {
    this.#clock = clock;
    this.#maxPauseMs = Math.min(MAX_SHARE_OF_TIMEOUT * commandTimeoutMs, MAX_PAUSE_MS);
  }

  noteRefusal(response: IncomingMessage): void {
    const pauseMs = Math.min(Math.max(retryAfterMs(response), MIN_PAUSE_MS), this.#maxPauseMs);
    this.#untilMs = Math.max(this.#untilMs, this.#clock.monotonicMs() + this.#withJitter(pauseMs));
  }

  /** The pause before the next attempt of a request. An urgent one pauses only after `refusals` of its own. */
  pauseMs(isUrgent: boolean, refusals: number): number {
    if (!isUrgent) return Math.max(0, this.#untilMs - this.#clock.monotonicMs());
    if (refusals === 0) return 0;
    return this.#withJitter(refusals === 1 ? FIRST_URGENT_PAUSE_MS : MIN_PAUSE_MS);
  }

  #withJitter(pauseMs: number): number {
    return pauseMs * (1 + this.#clock.random() / 10);
  }
}

/** The header contains seconds, or a date on the server's clock. Returns 0 if it is absent or malformed. */
function retryAfterMs({ headers }: IncomingMessage): number {
  const { "retry-after": value = "", date = "" } = headers;
  return (/^[\d.]+$/.test(value) ? Number(value) * 1_000 : Date.parse(value) - Date.parse(date)) || 0;
}
