/**
 * The life of a held lock: its grant is renewed until the lock is released, and the lock is lost by its deadline at the
 * latest. Nothing is shared with an earlier or later hold of the same name.
 */
import { unlessAborted } from "../../runtime/abort.ts";
import type { Alarm } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { instant, sleep } from "../../runtime/clock.ts";
import { detached } from "../../runtime/context.ts";
import { serializable } from "../../runtime/json.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import type { Grant } from "../contract/engine.ts";
import { ClosedError, LockLostError, type LossReason } from "../../runtime/errors.ts";
import {
  deadlineMs,
  isFresh,
  isUncertain,
  MAX_REFRESHES,
  remainingMs,
  renewalDueMs,
  slowStoreError,
} from "../contract/lease.ts";
import type { LockMode } from "../contract/queue.ts";
import { held, type HoldEvent, lost, released } from "./channels.ts";
import { textOf } from "./hand-over.ts";
import type { HoldKeeper } from "./hold-keeper.ts";
import { checkHandOver, checkRenewal, checkTtl, type RenewOptions, type Wanted } from "./options.ts";

/** An alarm that fires this late indicates a blocked event loop. */
const LATE_MS = 100;
const FIRST_RETRY_MS = 20;
/** How long a shutdown by signal waits for the owner of a handle to pass on the text of `handOver`. */
const PASS_ON_MS = 5_000;

export class Hold {
  readonly name: string;
  readonly mode: LockMode;
  readonly token: bigint;
  readonly #keeper: HoldKeeper;
  readonly #grant: Grant;
  readonly #limit: number;
  readonly graceMs: number;
  /** A leader's term has no natural end. */
  readonly isElection: boolean;
  readonly grantedAtMs: number;
  readonly #maxHoldMs: number;
  /** The monotonic instant at which the hold ends whatever the lease says: after `maxHoldMs`, or after the grace of a loss. */
  #endsAtMs = Infinity;
  #isDelivered = false;
  #autoRenews: boolean;
  #endTransfer: (() => void) | undefined;
  #retry: Backoff | undefined;
  #alarm: Alarm | undefined;
  #alarmAtMs = Infinity;
  #retryAtMs = 0;
  #renewing = false;
  #released: Promise<void> | undefined;
  /** Whether `handOver` has succeeded. */
  #handedOver: Promise<boolean> | undefined;
  /** Why the last renewal was not confirmed. */
  #renewalError: unknown;
  #loss: LockLostError | undefined;
  #notice: LockLostError | undefined;
  /** Whether the lock has ended. False during the grace period between the signal's abort and the deadline. */
  #gone = false;
  #controller: AbortController | undefined;
  #event: HoldEvent | undefined;

  constructor(keeper: HoldKeeper, grant: Grant, name: string, wanted: Wanted) {
    this.name = name;
    this.mode = wanted.mode;
    this.token = grant.token;
    this.#keeper = keeper;
    this.#grant = grant;
    this.#limit = wanted.limit;
    this.graceMs = wanted.graceMs;
    this.isElection = wanted.isElection;
    this.grantedAtMs = keeper.clock.monotonicMs();
    this.#maxHoldMs = wanted.maxHoldMs;
    this.#autoRenews = keeper.renews;
    keeper.add(this);
    if (held.hasSubscribers) held.publish(this.event);
    grant.onLoss((reason, detail) => this.#lose(reason === "expired" ? this.#expiry() : reason, true, detail));
    grant.onShortened?.(() => this.#schedule());
    if (this.#loss === undefined) this.#schedule();
  }

  /** The event for the diagnostics channels. */
  get event(): HoldEvent {
    const { name, mode, token, isElection } = this;
    const { engine } = this.#keeper.traits;
    this.#event ??= serializable({ name, mode, engine, token, isElection });
    return this.#event;
  }

  get loss(): LockLostError | undefined {
    return this.#loss;
  }

  /** An upcoming loss that the signal has already reported. */
  get notice(): LockLostError | undefined {
    return this.#notice;
  }

  get released(): boolean {
    return this.#released !== undefined;
  }

  /** Released, and not because of a loss. */
  get wasReleasedByCaller(): boolean {
    return this.#released !== undefined && this.#loss === undefined;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    const ending = this.#notice ?? this.#loss;
    if (ending !== undefined && !this.#controller.signal.aborted) this.#controller.abort(ending);
    return this.#controller.signal;
  }

  /** Reads the clocks, so it is right even when a blocked event loop has run no timer yet. */
  isHeld(): boolean {
    if (this.#gone || this.#released !== undefined) return false;
    const now = instant(this.#keeper.clock);
    const lease = this.#grant.lease();
    if (isUncertain(lease, now)) {
      this.#renewSoon();
      return false;
    }
    if (remainingMs(lease, now) > 0 && now.monoMs < this.#endsAtMs) return true;
    // The signal must agree, although the alarm has not run yet.
    this.#lose(this.#expiry(), false);
    return false;
  }

  /** Whether the caller may receive it now. On a session engine, the length of the lease replaces `ttlMs`. */
  isFresh(): boolean {
    const lease = this.#grant.lease();
    return this.#loss === undefined && isFresh(lease, lease.ttlMs, instant(this.#keeper.clock));
  }

  /** Renews until `isFresh`. Rejects with the loss, the signal's reason or `EngineUnavailableError`. */
  async refresh(signal: AbortSignal | undefined): Promise<void> {
    const { clock } = this.#keeper;
    const backoff = new Backoff(clock, FIRST_RETRY_MS, this.#grant.lease().ttlMs / 6);
    for (let refreshes = 0; !this.isFresh();) {
      if (refreshes === MAX_REFRESHES) throw slowStoreError(this.#grant.lease().ttlMs);
      try {
        await unlessAborted(this.renew({}), signal);
        refreshes++;
      } catch (error) {
        // The loss at the deadline bounds these retries.
        if (!isRetryable(error)) throw error;
        await this.#keeper.during(sleep(clock, backoff.next(), signal));
      }
    }
  }

  /** For `holdfast/redlock`, whose locks expire unless they are extended. */
  setAutoRenew(isOn: boolean): void {
    this.#autoRenews = isOn && this.#keeper.renews;
    if (this.#loss === undefined) this.#grant.stopRenewingAt?.(isOn ? this.#endsAtMs : 0);
    this.#schedule();
  }

  remainingMs(): number {
    if (this.#gone || this.#released !== undefined) return 0;
    const now = instant(this.#keeper.clock);
    return Math.max(0, Math.min(remainingMs(this.#grant.lease(), now), this.#endsAtMs - now.monoMs));
  }

  /** Why it is not held, as an error to throw. */
  notHeld(): LockLostError | ClosedError {
    if (this.#loss !== undefined) return this.#loss;
    if (this.#released !== undefined) return new ClosedError(`lock ${JSON.stringify(this.name)} has been released`);
    return this.#unnoticedLoss();
  }

  /**
   * Whether it was lost, asked when the work is done. Where the clocks disagree the engine is asked; an engine that
   * cannot be reached before the deadline means lost.
   */
  async lossAtEnd(): Promise<LockLostError | undefined> {
    if (this.#handedOver !== undefined) return (await this.#handedOver) ? undefined : this.#loss;
    if (this.#loss !== undefined || this.#released !== undefined || this.isHeld()) return this.#loss;
    if (isUncertain(this.#grant.lease(), instant(this.#keeper.clock))) {
      await this.#keeper.during(this.#renewGrant()).catch(() => {});
      if (this.isHeld()) return undefined;
    }
    return this.#loss ?? new LockLostError(this.name, "expired");
  }

  async renew(options: RenewOptions): Promise<void> {
    const ttlMs = checkRenewal(options, this.graceMs, this.#keeper.traits.lease === "lease");
    if (this.#released !== undefined || this.#loss !== undefined) throw this.notHeld();
    try {
      await this.#keeper.during(this.#renewGrant(ttlMs));
    } finally {
      this.#schedule();
    }
    // It may have ended while the renewal was in flight.
    if (this.#released !== undefined || this.#loss !== undefined) throw this.notHeld();
  }

  #renewGrant(ttlMs?: number): Promise<void> {
    return detached(() => this.#grant.renew(ttlMs));
  }

  /** Ends this hold and reserves the lock for `ttlMs`. Returns the text for `takeOver`. */
  async handOver(options: RenewOptions): Promise<string> {
    const requestedMs = checkTtl(options);
    checkHandOver(this.#keeper.traits);
    if (!this.isHeld()) throw this.notHeld();
    const ttlMs = requestedMs ?? Math.ceil(this.#grant.lease().ttlMs);
    const handingOver = detached(() => this.#grant.handOver?.(ttlMs)) ?? Promise.resolve();
    this.#delayShutdown(handingOver);
    // Synchronous, so that this holder stops before a successor can start.
    this.#lose("handed-over", false);
    this.#handedOver = handingOver.then(
      () => true,
      (error: unknown) => this.#handOverFailed(error),
    );
    this.#released = this.#leave(handingOver.catch(() => {}));
    await handingOver;
    return textOf({ name: this.name, mode: this.mode, limit: this.#limit, token: this.token });
  }

  /** The caller still has to pass the text on. Only `release` shows that it has, and a caller may omit that. */
  #delayShutdown(transfer: Promise<void>): void {
    const { alarms, clock, closesOnSignal } = this.#keeper;
    const endWork = this.#keeper.beginWork();
    this.#endTransfer = endWork;
    transfer.then(
      () => (closesOnSignal ? void alarms.set(clock.monotonicMs() + PASS_ON_MS, endWork) : endWork()),
      endWork,
    );
  }

  #handOverFailed(error: unknown): false {
    if (this.#loss !== undefined) this.#loss.cause ??= error;
    // The lock is being given back. If the process ended before, it might stay taken for as long as the next holder had time.
    void this.#keeper.during(this.#grant.release());
    return false;
  }

  release(): Promise<void> {
    // A lock that its caller never received leaves no minimum hold.
    this.#released ??= this.#leave(detached(() => (this.#isDelivered ? this.#grant.release() : this.#grant.discard())));
    this.#endTransfer?.();
    return this.#released;
  }

  /** The signal aborts, while the lock is still held and renewed: it is going to end for `reason`. */
  giveNotice(reason: LossReason): void {
    if (this.#loss !== undefined || this.#released !== undefined || this.#notice !== undefined) return;
    this.#notice = new LockLostError(this.name, reason);
    detached(() => this.#controller?.abort(this.#notice));
  }

  /** Aborts the signal with the caller's own reason. The lock stays held. */
  interrupt(reason: unknown): void {
    const { aborted } = this.signal;
    if (!aborted) detached(() => this.#controller?.abort(reason));
  }

  /** Ends it from our side: the signal aborts, then the lock is released. */
  async end(reason: LossReason): Promise<void> {
    this.#lose(reason, false);
    await this.release();
  }

  /** The caller receives the lock, and `maxHoldMs` starts. */
  deliver(): void {
    this.#isDelivered = true;
    if (this.#maxHoldMs === Infinity || this.#loss !== undefined) return;
    this.#endsAtMs = this.#keeper.clock.monotonicMs() + this.#maxHoldMs;
    this.#grant.stopRenewingAt?.(this.#endsAtMs);
    this.#schedule();
  }

  /** Compares the clocks to detect a suspend. */
  checkClocks(): void {
    if (isUncertain(this.#grant.lease(), instant(this.#keeper.clock))) this.#renewSoon();
  }

  /** The loss of an expired lock whose alarm has not run yet. */
  #unnoticedLoss(): LockLostError {
    return this.#lossFor(this.#expiry());
  }

  #expiry(): LossReason {
    return this.#keeper.clock.monotonicMs() >= this.#endsAtMs ? "max-hold" : "expired";
  }

  #lossFor(reason: LossReason, detail?: string): LockLostError {
    const cause = reason === "expired" ? this.#whyExpired() : undefined;
    return new LockLostError(this.name, reason, cause === undefined ? {} : { cause }, detail);
  }

  /** The last renewal's error, or a description of the pause that prevented renewal. */
  #whyExpired(): unknown {
    const lateMs = Math.round(this.#keeper.clock.monotonicMs() - this.#alarmAtMs);
    if (this.#renewalError !== undefined || lateMs < LATE_MS) return this.#renewalError;
    return new Error(`this process was paused, or its event loop blocked, for ${lateMs} ms`);
  }

  #leave(left: Promise<void>): Promise<void> {
    if (lost.hasSubscribers && this.#loss === undefined && this.remainingMs() === 0) {
      this.#publishLoss(this.#unnoticedLoss());
    }
    if (released.hasSubscribers) released.publish(this.event);
    this.#stop();
    return this.#keeper.during(left);
  }

  #stop(): void {
    this.#alarm?.cancel();
    this.#alarm = undefined;
    this.#keeper.remove(this);
  }

  #lose(reason: LossReason, gone: boolean, detail?: string): void {
    if (this.#released !== undefined) return;
    this.#gone ||= gone;
    if (this.#gone) this.#stop();
    if (this.#loss !== undefined) return;
    this.#loss = this.#notice?.reason === reason ? this.#notice : this.#lossFor(reason, detail);
    // A loss is final, even if a session, a thread or a late reply extends the lease afterwards.
    this.#endsAtMs = Math.min(this.#endsAtMs, deadlineMs(this.#grant.lease()));
    this.#grant.stopRenewingAt?.(0);
    if (lost.hasSubscribers && reason !== "handed-over") this.#publishLoss(this.#loss);
    detached(() => this.#controller?.abort(this.#loss));
  }

  #publishLoss(loss: LockLostError): void {
    this.event.loss = loss;
    lost.publish(this.event);
  }

  /** Sets the alarm for the earliest of the next renewal, the grace period, the deadline and `maxHoldMs`. */
  #schedule(): void {
    const lease = this.#grant.lease();
    // Checked after reading the lease, which may report a loss.
    if (this.#released !== undefined || this.#gone) return;
    let nextMs = Math.min(deadlineMs(lease), this.#endsAtMs);
    if (this.#loss === undefined) {
      nextMs -= this.graceMs;
      if (this.#autoRenews && !this.#renewing)
        nextMs = Math.min(nextMs, Math.max(renewalDueMs(lease), this.#retryAtMs));
    }
    this.#alarm?.cancel();
    this.#alarmAtMs = nextMs;
    this.#alarm = this.#keeper.alarms.set(nextMs, () => this.#wake());
  }

  #wake(): void {
    const now = this.#keeper.clock.monotonicMs();
    const lease = this.#grant.lease();
    if (this.#gone) return;
    if (now >= this.#endsAtMs && this.#loss?.reason !== "expired") {
      void this.end("max-hold");
      return;
    }
    if (now >= Math.min(deadlineMs(lease), this.#endsAtMs)) {
      this.#lose("expired", true);
      // The server may become reachable again before the lease expires there.
      void (this.#isDelivered ? this.#grant.release() : this.#grant.discard());
      return;
    }
    if (this.#loss === undefined) {
      if (now >= this.#endsAtMs - this.graceMs) this.#lose("max-hold", false);
      else if (now >= deadlineMs(lease) - this.graceMs) this.#lose("expired", false);
      else if (this.#autoRenews && !this.#renewing && now >= Math.max(renewalDueMs(lease), this.#retryAtMs))
        this.#renewInTime();
    }
    this.#schedule();
  }

  #renewSoon(): void {
    if (this.#renewing || this.#loss !== undefined || this.#released !== undefined) return;
    if (this.#keeper.clock.monotonicMs() < this.#retryAtMs) return;
    this.#renewInTime();
    this.#schedule();
  }

  #renewInTime(): void {
    this.#renewing = true;
    const settled = (): void => {
      this.#renewing = false;
      this.#schedule();
    };
    this.#renewGrant().then(
      () => {
        if (this.#retry !== undefined) this.#keeper.engine.endEpisode();
        this.#retry = undefined;
        this.#renewalError = undefined;
        settled();
      },
      (error: unknown) => {
        this.#renewalError = error;
        this.#keeper.engine.warnOfRetry(error);
        // After a suspend only the wall clock shows that the lease has expired, and the alarm would come too late.
        if (remainingMs(this.#grant.lease(), instant(this.#keeper.clock)) <= 0) this.#lose("expired", false);
        // Retried until the deadline. The engine reports a definite loss through `onLoss`.
        const longestMs = Math.max(FIRST_RETRY_MS, this.#grant.lease().ttlMs / 6);
        this.#retry ??= new Backoff(this.#keeper.clock, FIRST_RETRY_MS, longestMs);
        this.#retryAtMs = this.#keeper.clock.monotonicMs() + this.#retry.next();
        settled();
      },
    );
  }
}

/** A caller that has not received its lock has not lost one when the manager closes. Returns other errors unchanged. */
export function closedInstead(error: unknown): unknown {
  const isClosing = error instanceof LockLostError && (error.reason === "closed" || error.reason === "closing");
  return isClosing ? new ClosedError() : error;
}
