/**
 * The life of a held lock: its grant is renewed until the lock is released, and the lock is lost by its deadline at the
 * latest. Nothing is shared with an earlier or later hold of the same name.
 */
import type { Alarm } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { instant } from "../../runtime/clock.ts";
import type { Grant } from "../contract/engine.ts";
import { ClosedError, LockLostError, type LossReason } from "../../runtime/errors.ts";
import { deadlineMs, isUncertain, remainingMs, renewalDueMs } from "../contract/lease.ts";
import type { LockMode } from "../contract/queue.ts";
import { held, type HoldEvent, lost, released } from "./channels.ts";
import { textOf } from "./hand-over.ts";
import type { HoldKeeper } from "./hold-keeper.ts";
import { checkHandOver, checkRenewal, checkTransit, type RenewOptions, type Wanted } from "./options.ts";

/** An alarm that rings so late tells of a blocked event loop. */
const LATE_MS = 100;
const FIRST_RETRY_MS = 20;

/** Holds that nobody can release any more. */
const forgotten = new FinalizationRegistry<Hold>((hold) => hold.forget());

export class Hold {
  readonly name: string;
  readonly mode: LockMode;
  readonly token: bigint;
  readonly #keeper: HoldKeeper;
  readonly #grant: Grant;
  readonly #limit: number;
  readonly graceMs: number;
  /** A term lasts until somebody ends it. */
  readonly isElection: boolean;
  /** The monotonic instant at which `maxHoldMs` is over. */
  readonly #maxHoldAtMs: number;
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
  /**
   * Whether the lock is over for good. False after a loss by the clock: the signal has aborted, and what is left until the
   * deadline is the grace to stop in.
   */
  #gone = false;
  #controller: AbortController | undefined;
  /** What `keepWhile` was given, until it is registered. */
  #toRegister: object | undefined;
  #registered = false;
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
    const { maxHoldMs } = wanted;
    this.#maxHoldAtMs = maxHoldMs === Infinity ? Infinity : keeper.clock.monotonicMs() + maxHoldMs;
    keeper.add(this);
    if (held.hasSubscribers) held.publish(this.event);
    grant.onLoss((reason) => this.#lose(reason, true));
    if (this.#loss === undefined) this.#schedule();
  }

  /** What subscribers of the diagnostics channels are told. */
  get event(): HoldEvent {
    const { name, mode, token, isElection } = this;
    const { engine } = this.#keeper.traits;
    this.#event ??= { name, mode, engine, token, isElection };
    return this.#event;
  }

  get loss(): LockLostError | undefined {
    return this.#loss;
  }

  /** What the signal has told already of a loss that is still to come. */
  get notice(): LockLostError | undefined {
    return this.#notice;
  }

  get released(): boolean {
    return this.#released !== undefined;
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
    return remainingMs(lease, now) > 0 && now.monoMs < this.#maxHoldAtMs;
  }

  remainingMs(): number {
    if (this.#gone || this.#released !== undefined) return 0;
    const now = instant(this.#keeper.clock);
    return Math.max(0, Math.min(remainingMs(this.#grant.lease(), now), this.#maxHoldAtMs - now.monoMs));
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
      await this.#keeper.during(this.#grant.renew()).catch(() => {});
      if (this.isHeld()) return undefined;
    }
    return this.#loss ?? new LockLostError(this.name, "expired");
  }

  async renew(options: RenewOptions): Promise<void> {
    const ttlMs = checkRenewal(options, this.graceMs, this.#keeper.traits.lease === "lease");
    if (this.#released !== undefined || this.#loss !== undefined) throw this.notHeld();
    await this.#keeper.during(this.#grant.renew(ttlMs));
    // It may have ended while the server was asked.
    if (this.#released !== undefined || this.#loss !== undefined) throw this.notHeld();
    this.#schedule();
  }

  /** Ends this hold. The lock stays taken for `ttlMs`; the returned text is what the next holder needs. */
  async handOver(options: RenewOptions): Promise<string> {
    const ttlMs = checkTransit(options, this.#grant.lease().ttlMs);
    checkHandOver(this.#keeper.traits);
    if (!this.isHeld()) throw this.notHeld();
    const handingOver = this.#grant.handOver?.(ttlMs) ?? Promise.resolve();
    // In the same turn of the event loop: when somebody else can rely on the lock, nobody here does any more.
    this.#lose("handed-over", false);
    this.#handedOver = handingOver.then(
      () => true,
      (error: unknown) => this.#handOverFailed(error),
    );
    this.#released = this.#leave(handingOver.catch(() => {}));
    await handingOver;
    return textOf({ name: this.name, mode: this.mode, limit: this.#limit, token: this.token });
  }

  #handOverFailed(error: unknown): false {
    if (this.#loss !== undefined) this.#loss.cause ??= error;
    // The lock is being given back. If the process ended before, it might stay taken for as long as the next holder had time.
    void this.#keeper.during(this.#grant.release());
    return false;
  }

  release(): Promise<void> {
    this.#released ??= this.#leave(this.#grant.release());
    return this.#released;
  }

  /** Gives back a hold that its caller never saw: no minimum hold applies. */
  discard(): Promise<void> {
    this.#released ??= this.#leave(this.#grant.discard());
    return this.#released;
  }

  /** The signal aborts, while the lock is still held and renewed: it is going to end for `reason`. */
  giveNotice(reason: LossReason): void {
    if (this.#loss !== undefined || this.#released !== undefined || this.#notice !== undefined) return;
    this.#notice = new LockLostError(this.name, reason);
    this.#controller?.abort(this.#notice);
  }

  /** Ends it from our side: the signal aborts, then the lock is released. */
  async end(reason: LossReason): Promise<void> {
    this.#lose(reason, false);
    await this.release();
  }

  /**
   * Gives the lock up when `reachable` is garbage collected. Registering costs more than a lock, so it waits for the first
   * look at the clocks: most locks are released long before.
   */
  keepWhile(reachable: object): void {
    this.#toRegister = reachable;
  }

  /** Looks at the clocks: a suspended machine shows here first. */
  checkClocks(): void {
    if (this.#toRegister !== undefined) {
      forgotten.register(this.#toRegister, this, this);
      this.#toRegister = undefined;
      this.#registered = true;
    }
    if (isUncertain(this.#grant.lease(), instant(this.#keeper.clock))) this.#renewSoon();
  }

  /** Nobody can release the lock or learn of its loss any more: it is given up, so that others get it. */
  forget(): void {
    if (this.#released !== undefined || this.#loss !== undefined) return;
    process.emitWarning(
      `lock ${JSON.stringify(this.name)} was released, because its handle and its signal were garbage collected while it ` +
        "was held. Keep the handle until you release the lock, or use locks.request().",
      { code: "HOLDFAST_FORGOTTEN" },
    );
    void this.end("forgotten");
  }

  /** The loss of a lock whose time is over, while a blocked event loop has run no timer yet. */
  #unnoticedLoss(): LockLostError {
    return this.#lossFor(this.#keeper.clock.monotonicMs() >= this.#maxHoldAtMs ? "max-hold" : "expired");
  }

  #lossFor(reason: LossReason): LockLostError {
    const cause = reason === "expired" ? this.#whyExpired() : undefined;
    return new LockLostError(this.name, reason, cause === undefined ? {} : { cause });
  }

  /** What the last renewal met with, or that nothing could run here. */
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
    this.#toRegister = undefined;
    // The registry would keep this hold, and with it the signal and its listeners.
    if (this.#registered) forgotten.unregister(this);
    this.#registered = false;
    this.#keeper.remove(this);
  }

  #lose(reason: LossReason, gone: boolean): void {
    if (this.#released !== undefined) return;
    this.#gone ||= gone;
    if (this.#gone) this.#stop();
    if (this.#loss !== undefined) return;
    this.#loss = this.#notice?.reason === reason ? this.#notice : this.#lossFor(reason);
    if (lost.hasSubscribers && reason !== "handed-over") this.#publishLoss(this.#loss);
    this.#controller?.abort(this.#loss);
  }

  #publishLoss(loss: LockLostError): void {
    this.event.loss = loss;
    lost.publish(this.event);
  }

  /** Sets the alarm for what comes next: a renewal, the abort before the deadline, the deadline, the longest hold. */
  #schedule(): void {
    const lease = this.#grant.lease();
    // Asked last: an engine may tell of a loss when the lease is read.
    if (this.#released !== undefined || this.#gone) return;
    let nextMs = Math.min(deadlineMs(lease), this.#maxHoldAtMs);
    if (this.#loss === undefined) {
      nextMs -= this.graceMs;
      if (this.#keeper.renews && !this.#renewing)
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
    if (now >= this.#maxHoldAtMs) {
      void this.end("max-hold");
      return;
    }
    if (now >= deadlineMs(lease)) {
      this.#lose("expired", true);
      // Nobody relies on it any more; the server may be back before its lease ends there.
      void this.#grant.release();
      return;
    }
    if (this.#loss === undefined) {
      if (now >= this.#maxHoldAtMs - this.graceMs) this.#lose("max-hold", false);
      else if (now >= deadlineMs(lease) - this.graceMs) this.#lose("expired", false);
      else if (this.#keeper.renews && !this.#renewing && now >= Math.max(renewalDueMs(lease), this.#retryAtMs))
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
    this.#grant.renew().then(
      () => {
        this.#retry = undefined;
        this.#renewalError = undefined;
        settled();
      },
      (error: unknown) => {
        this.#renewalError = error;
        // Tried again until the deadline. That the lock is lost has been told through `onLoss`.
        const longestMs = Math.max(FIRST_RETRY_MS, this.#grant.lease().ttlMs / 6);
        this.#retry ??= new Backoff(this.#keeper.clock, FIRST_RETRY_MS, longestMs);
        this.#retryAtMs = this.#keeper.clock.monotonicMs() + this.#retry.next();
        settled();
      },
    );
  }
}
