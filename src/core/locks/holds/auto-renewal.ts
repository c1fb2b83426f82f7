/** The automatic renewal of one grant: when the next one is due, with backoff after failures. `Hold` owns the timer. */
import { Backoff } from "../../../runtime/backoff.ts";
import { detached } from "../../../runtime/context.ts";
import { maxRenewalPauseMs } from "../../../runtime/renewal-budget.ts";
import type { Grant, Lease } from "../../contract/engine.ts";
import { renewalDueMs } from "../../contract/lease.ts";
import type { HoldKeeper } from "./hold-keeper.ts";

const FIRST_RETRY_MS = 20;

/** The backoff between attempts to renew `lease`. */
export function renewalBackoff({ clock }: HoldKeeper, { ttlMs }: Lease): Backoff {
  return new Backoff(clock, FIRST_RETRY_MS, Math.max(FIRST_RETRY_MS, maxRenewalPauseMs(ttlMs)));
}

export class AutoRenewal {
  /** False while `holdfast/redlock` lets the lock expire unless it is extended. */
  isEnabled = true;
  readonly #keeper: HoldKeeper;
  readonly #grant: Grant;
  /** The earliest time for the next attempt; `Infinity` while one is in flight. Monotonic. */
  #notBeforeMs = 0;
  #failure: { readonly error: unknown; readonly backoff: Backoff } | undefined;

  constructor(keeper: HoldKeeper, grant: Grant) {
    this.#keeper = keeper;
    this.#grant = grant;
  }

  /** Why the last attempt failed, if it did. */
  get error(): unknown {
    return this.#failure?.error;
  }

  get mayStart(): boolean {
    return this.#keeper.clock.monotonicMs() >= this.#notBeforeMs;
  }

  /** Monotonic. */
  dueMs(lease: Lease): number {
    return this.isEnabled && this.#keeper.renews ? Math.max(renewalDueMs(lease), this.#notBeforeMs) : Infinity;
  }

  /** Makes one attempt and never rejects. The engine reports a definite loss through `onLoss`. */
  async attempt(): Promise<void> {
    const { clock, engine } = this.#keeper;
    this.#notBeforeMs = Infinity;
    try {
      await detached(() => this.#grant.renew(undefined, { isAutomatic: true }));
      if (this.#failure !== undefined) engine.endEpisode();
      this.#failure = undefined;
      this.#notBeforeMs = 0;
    } catch (error) {
      engine.warnOfRetry(error);
      this.#failure = { error, backoff: this.#failure?.backoff ?? renewalBackoff(this.#keeper, this.#grant.lease()) };
      this.#notBeforeMs = clock.monotonicMs() + this.#failure.backoff.next();
    }
  }
}
