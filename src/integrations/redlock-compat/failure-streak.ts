/**
 * Decides how long a caller keeps its turn while it cannot write the legacy keys. A brief failure must not send it to
 * the end of the queue, and a lasting one, as on a former master, must not keep other processes waiting.
 */
import { systemClock } from "../../runtime/clock.ts";
import { ResourceLockedError } from "./errors.ts";

/** With the default settings, this allows two retries and takes a quarter of the time for which other callers wait. */
const TOLERANCE_MS = 500;

export class FailureStreak {
  /** When the first of the consecutive failures occurred. Monotonic. */
  #sinceMs: number | undefined;

  /** `Infinity` if the last write has not failed, and 0 or less if the turn must end. */
  get toleratedMs(): number {
    return (this.#sinceMs ?? Infinity) + TOLERANCE_MS - systemClock.monotonicMs();
  }

  /** Records the outcome of a write. A busy key is not a failure. */
  record(error: Error | undefined): void {
    if (error === undefined || error instanceof ResourceLockedError) this.#sinceMs = undefined;
    else this.#sinceMs ??= systemClock.monotonicMs();
  }
}
