/**
 * The `waitMs` of a caller that shares the requests of other callers, as in `singleFlight`. It cannot be a `Wait`, because
 * it also limits the steps between those requests, which may involve no lock manager or outlast it.
 */
import type { Clock, Timer } from "../../runtime/clock.ts";
import { LockTimeoutError } from "../../runtime/errors.ts";
import { MIN_STORE_WAIT_MS } from "./wait-limits.ts";
import { type Call, isUndecided, LAST_PROBE_MS, timeoutError } from "./wait.ts";

export interface SharingCaller {
  readonly name: string;
  readonly waitMs: number;
  /** The request that the caller shares at this moment, if it has reached a lock manager. */
  shared(): { readonly call: Call; readonly isOwn: boolean } | undefined;
  /** The error of a timeout while it shares none. */
  stalledError(): Error;
  giveUp(error: Error): void;
}

export class SharedWait {
  readonly #caller: SharingCaller;
  readonly #timers: Timer[] = [];
  #wasBusy = false;

  constructor(clock: Clock, caller: SharingCaller) {
    const { waitMs } = caller;
    this.#caller = caller;
    if (waitMs === 0 || waitMs === Infinity) return;
    const probe = (): void => caller.shared()?.call.progress.probe(MIN_STORE_WAIT_MS);
    this.#timers.push(
      clock.after(waitMs, () => caller.giveUp(this.#timeoutError())),
      clock.after(Math.max(0, waitMs - LAST_PROBE_MS), probe),
    );
  }

  /** The caller has to wait for the holder of the lock. */
  busy(): void {
    this.#wasBusy = true;
    if (this.#caller.waitMs === 0) this.#caller.giveUp(this.#timeoutError());
  }

  end(): void {
    for (const timer of this.#timers) timer.cancel();
  }

  #timeoutError(): Error {
    const { name, waitMs } = this.#caller;
    const shared = this.#caller.shared();
    // A request that has only just been sent knows less than the earlier ones of this caller.
    if (this.#wasBusy && (shared === undefined || isUndecided(shared.call.progress)))
      return new LockTimeoutError(name, waitMs);
    if (shared === undefined) return this.#caller.stalledError();
    const { call, isOwn } = shared;
    return timeoutError({ ...call, name, limits: { ...call.limits, waitMs } }, isOwn);
  }
}
