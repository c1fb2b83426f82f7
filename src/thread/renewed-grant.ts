/**
 * A grant as the lock thread keeps it: renewed for as long as the main thread may be blocked. Afterwards its lease runs
 * out, as that of a crashed process would.
 */
import type { Alarm, Alarms } from "../runtime/alarms.ts";
import { endEpisode, warnOfRetry } from "../runtime/temporary-condition.ts";
import type { Engine, Grant, Lease } from "../core/contract/engine.ts";
import type { LossReason } from "../runtime/errors.ts";
import { deadlineMs, pendingTtlMs, renewalDueMs } from "../core/contract/lease.ts";
import { SharedLease, type Heartbeat } from "./shared-lease.ts";

/** The share of a lease after which a renewal that was not confirmed, or not allowed, is tried again. */
const RETRY_SHARE = 1 / 20;

export interface RenewalRules {
  readonly engine: Engine;
  readonly alarms: Alarms;
  readonly heartbeat: Heartbeat;
  readonly maxBlockedMs: number;
  /** False where the session with the server renews all leases. */
  readonly renews: boolean;
  /** Whether the grant came from `takeOver`, which cannot be repeated, so it must wait for a blocked main thread. */
  readonly isTransfer: boolean;
}

export class RenewedGrant {
  readonly shared: SharedLease = new SharedLease();
  readonly #grant: Grant;
  readonly #rules: RenewalRules;
  readonly #lost: (reason: LossReason, detail?: string) => void;
  /** A main thread that has not taken the grant by then is blocked. Monotonic. */
  readonly #takeByMs: number;
  /** The lease that was last published to the main thread. */
  #lease: Lease;
  #alarm: Alarm | undefined;
  #isRenewing = false;
  #hasFailed = false;
  #hasEnded = false;

  constructor(grant: Grant, rules: RenewalRules, lost: (reason: LossReason, detail?: string) => void) {
    this.#grant = grant;
    this.#rules = rules;
    this.#lost = lost;
    this.#lease = grant.lease();
    this.shared.write(this.#lease);
    this.#takeByMs =
      rules.engine.clock.monotonicMs() + pendingTtlMs(this.#lease.ttlMs) + (rules.isTransfer ? rules.maxBlockedMs : 0);
    this.#schedule();
    grant.onLoss((reason, detail) => this.#lose(reason, detail));
  }

  async renew(ttlMs?: number): Promise<void> {
    await this.#grant.renew(ttlMs);
    this.#renewed();
  }

  /** Calls `listener` after publishing a shortened lease. A later deadline must wait for a renewal that is allowed. */
  onShortened(listener: () => void): void {
    this.#grant.onShortened?.(() => {
      if (deadlineMs(this.#grant.lease()) >= deadlineMs(this.#lease)) return;
      this.#renewed();
      listener();
    });
  }

  leave(how: "release" | "discard"): Promise<void> {
    this.#end();
    return this.#grant[how]();
  }

  async handOver(ttlMs: number): Promise<void> {
    this.#end();
    await this.#grant.handOver?.(ttlMs);
  }

  #schedule(): void {
    if (this.#hasEnded) return;
    const { alarms, engine } = this.#rules;
    const retryAtMs = engine.clock.monotonicMs() + this.#lease.ttlMs * RETRY_SHARE;
    this.#alarm?.cancel();
    const takeByMs = this.shared.takenAtMs === 0 ? this.#takeByMs : Infinity;
    const renewAtMs = Math.max(renewalDueMs(this.#lease), retryAtMs);
    this.#alarm = alarms.set(Math.min(deadlineMs(this.#lease), renewAtMs, takeByMs), () => this.#wake());
  }

  #wake(): void {
    const now = this.#rules.engine.clock.monotonicMs();
    if (now >= this.#takeByMs && this.shared.withdraw()) {
      // The caller has not received the grant, so it can pass to the next waiter.
      void this.leave("discard");
      return;
    }
    if (now >= deadlineMs(this.#lease)) {
      this.#lose("expired");
      // On a session engine, the lock would otherwise outlive its deadline.
      void this.#grant.release();
      return;
    }
    if (now < renewalDueMs(this.#lease) || !this.#mayRenew(now)) this.#schedule();
    else if (!this.#rules.renews) this.#renewed();
    else {
      if (!this.#isRenewing) void this.#renewOnce();
      this.#schedule();
    }
  }

  async #renewOnce(): Promise<void> {
    this.#isRenewing = true;
    try {
      await this.#grant.renew(undefined, { isAutomatic: true });
      this.#renewed();
      if (this.#hasFailed) endEpisode(this.#rules.engine);
      this.#hasFailed = false;
    } catch (error) {
      // Retried until the lease expires. A loss is reported through `onLoss`.
      this.#hasFailed = true;
      warnOfRetry(this.#rules.engine, error);
    }
    this.#isRenewing = false;
  }

  #mayRenew(now: number): boolean {
    const { maxBlockedMs, heartbeat } = this.#rules;
    return this.shared.takenAtMs === 0 || (now - heartbeat.atMs <= maxBlockedMs && now < this.shared.renewUntilMs);
  }

  #renewed(): void {
    if (this.#hasEnded) return;
    this.#lease = this.#grant.lease();
    this.shared.write(this.#lease);
    this.#schedule();
  }

  #lose(reason: LossReason, detail?: string): void {
    if (this.#hasEnded) return;
    this.#end();
    this.shared.lose(reason);
    this.#lost(reason, detail);
  }

  #end(): void {
    this.#hasEnded = true;
    this.#alarm?.cancel();
  }
}
