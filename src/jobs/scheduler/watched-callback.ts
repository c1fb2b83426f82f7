/**
 * One call of a job's callback. An error that it throws is normally reported when `oncePer` settles, and so after it has
 * been recorded. An aborted signal is reported immediately, because the callback may never return. So is any failure
 * during a shutdown, because the process may exit before the store confirms the release.
 */
import { isCausedBy } from "../../runtime/abort.ts";
import type { LockLostError } from "../../runtime/errors.ts";
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import type { Tick } from "../calendar/cron.ts";
import type { ScheduledJob } from "./scheduled-job.ts";
import { pollAfterRun } from "./trigger-watch.ts";

export class WatchedCallback {
  /** "failed" includes a callback that is still running, but whose lock's signal has aborted. */
  state: "not started" | "running" | "succeeded" | "failed" = "not started";
  readonly #job: ScheduledJob;
  readonly #tick: Tick;
  readonly #report: (error: unknown) => void;
  readonly #onStart: (() => void) | undefined;
  /** A signal of its own, because Node warns of more than ten listeners on one. Present after a failure. */
  #shutdown: AbortSignal | undefined;
  #failure: unknown;
  #wasReported = false;

  constructor(job: ScheduledJob, tick: Tick, report: (error: unknown) => void, onStart?: () => void) {
    this.#job = job;
    this.#tick = tick;
    this.#report = report;
    this.#onStart = onStart;
  }

  readonly call = async (lock: HeldLock): Promise<unknown> => {
    const { signal } = lock;
    const onAbort = (): void => {
      const loss = signal.reason as LockLostError;
      if (loss.reason !== "handed-over") this.#fail(loss, true);
    };
    this.state = "running";
    this.#onStart?.();
    this.#job.knownToken = String(lock.token);
    if (!this.#job.options.retryFailed) this.#job.memory.noteClaim(this.#tick);
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort);
    try {
      const value = await this.#job.callback(lock, this.#tick);
      if (this.state === "running") this.state = "succeeded";
      return value;
    } catch (error) {
      // Work that stops because of its signal has not failed a second time.
      if (this.state === "running" || !isCausedBy(error, this.#failure)) this.#fail(error, this.#wasReported);
      throw error;
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  };

  /**
   * Awaits the `oncePer` call that has received `call`. Resolves to undefined if the run has failed, which is then
   * reported. Rejects only if the callback has not started.
   */
  async during<T>(attempt: Promise<T>): Promise<T | undefined> {
    try {
      const result = await attempt;
      if (this.state === "succeeded") this.#job.memory.noteClaim(this.#tick, "succeeded");
      return result;
    } catch (error) {
      if (this.state === "not started") throw error;
      if (!this.#wasReported) this.#report(error);
      return undefined;
    } finally {
      this.#shutdown?.removeEventListener("abort", this.#reportFailure);
      if (this.state !== "not started") pollAfterRun(this.#job, this.#tick);
    }
  }

  #fail(error: unknown, isUrgent: boolean): void {
    const shutdown = (this.#shutdown ??= AbortSignal.any([this.#job.requests.lifecycle.stopping]));
    this.state = "failed";
    this.#failure = error;
    if (isUrgent || shutdown.aborted) this.#reportFailure();
    else shutdown.addEventListener("abort", this.#reportFailure);
  }

  readonly #reportFailure = (): void => {
    this.#wasReported = true;
    this.#report(this.#failure);
  };
}
