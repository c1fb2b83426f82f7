/** Like a single waiter, a request of several steps outlasts an outage. Its locks may expire meanwhile, so it starts again. */
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { EngineUnavailableError, LockLostError } from "../../runtime/errors.ts";
import { MAX_OUTAGE_MS, type Requests } from "./requests.ts";

/** Ends a request that can never complete, for example because `ttlMs` is too short for its steps. */
const MAX_RESTARTS = 10;

export class Restarts {
  readonly #requests: Requests;
  readonly #waitMs: number;
  readonly #backoff: Backoff;
  #count = 0;
  /** When the store last interrupted a pass that held locks. Monotonic. */
  #interruptedAtMs: number | undefined;

  /** The caller enforces a finite `waitMs`. */
  constructor(requests: Requests, waitMs: number) {
    this.#requests = requests;
    this.#waitMs = waitMs;
    this.#backoff = new Backoff(requests.clock, 20, 1_000);
  }

  get wasInterrupted(): boolean {
    return this.#interruptedAtMs !== undefined;
  }

  /** Whether to start again after a pass has failed with `error`. A request that has never been granted a lock fails at once. */
  allows(error: unknown, heldLocks: boolean): boolean {
    if (this.#waitMs === 0 || !isStoreFailure(error)) return false;
    const nowMs = this.#requests.clock.monotonicMs();
    if (heldLocks) {
      if (this.#count++ === MAX_RESTARTS) return false;
      this.#interruptedAtMs = nowMs;
    }
    if (this.#interruptedAtMs === undefined) return false;
    return this.#waitMs !== Infinity || nowMs - this.#interruptedAtMs < MAX_OUTAGE_MS;
  }

  pause(signal: AbortSignal | undefined, maxMs: number = Infinity): Promise<void> {
    const { clock, keeper } = this.#requests;
    return keeper.during(sleep(clock, Math.min(this.#backoff.next(), maxMs), signal));
  }
}

/** An eviction or a steal is deliberate, and ends the request. */
export function isStoreFailure(error: unknown): boolean {
  if (error instanceof LockLostError) return error.reason === "expired" || error.reason === "session";
  return error instanceof EngineUnavailableError;
}
