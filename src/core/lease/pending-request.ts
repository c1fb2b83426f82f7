/**
 * A request that has not been granted yet. It sends keep-alives and checks again when a lease ahead of it expires. A
 * reply or a wake-up turns it into a `LeaseGrant`.
 */
import type { Alarm } from "../../runtime/alarms.ts";
import { Backoff } from "../../runtime/backoff.ts";
import { type Clock, instant, type Instant } from "../../runtime/clock.ts";
import {
  endEpisode,
  isRetryable,
  markTemporary,
  temporaryConditionOf,
  warnOfRetry,
} from "../../runtime/temporary-condition.ts";
import type { Lease, Obstacle, RequestSpec } from "../contract/engine.ts";
import { EngineUnavailableError, NOT_ANSWERED } from "../../runtime/errors.ts";
import {
  isFresh,
  keepAliveDueMs,
  laterLease,
  MAX_REFRESHES,
  pendingTtlMs,
  remainingMs,
  slowStoreError,
} from "../contract/lease.ts";
import type { LeaseConnection } from "./lease-connection.ts";
import { LeaseGrant } from "./lease-grant.ts";
import type { Answer, AnsweredLease, LeaseRequest } from "../contract/lease-store.ts";
import { newRequestId } from "../contract/name.ts";
import { busyError } from "./renewal-batches.ts";

/** "lapsed": the store dropped the request, which must queue again. */
export type Outcome = LeaseGrant | "busy" | "lapsed";

const ASK_TRIES = 3;
const FIRST_RETRY_MS = 20;

/** The request as the store gets it, with an id of its own. */
export function leaseRequestOf(spec: RequestSpec, clock: Clock): LeaseRequest {
  return {
    name: spec.name,
    requestId: newRequestId(clock),
    mode: spec.mode,
    limit: spec.limit,
    ttlMs: spec.ttlMs,
    pendingTtlMs: pendingTtlMs(spec.ttlMs),
    minHoldMs: spec.minHoldMs,
    wait: spec.wait,
    steal: spec.steal,
    client: spec.client,
    value: spec.value,
  };
}

export class PendingRequest {
  readonly request: LeaseRequest;
  readonly isInner: boolean;
  readonly #connection: LeaseConnection;
  readonly #outageMs: number;
  readonly #obstacle: Obstacle | undefined;
  /** Undefined once the wait is over. */
  #settle: ((outcome: Outcome) => void) | undefined;
  #fail: ((error: unknown) => void) | undefined;
  #grant: LeaseGrant | undefined;
  /** The last command that adds the request, settled either way. */
  #added: Promise<void> = Promise.resolve();
  #answeredOnce = false;
  /** As last confirmed; before the first answer, the one that the first command asks for. */
  #lease: Lease | undefined;
  /**
   * Whether it has certainly been in the queue ever since it was first added. Otherwise a late copy of its first command may
   * have added it a second time, and a wake-up may be about the first time.
   */
  #unbroken = true;
  /** Whether a command is in flight, and whether to check again because its reply may predate a notification. */
  #asking = true;
  #checkAgain = false;
  /** The token of a wake-up that came before the first answer. */
  #wokenWith: bigint | undefined;
  #slowAnswers = 0;
  #wasOnlyRefused = true;
  #withdrawForMs: number;
  /** Whether this request, or the lapsed one that it replaces, has been told to wait. Only then does it outlast an outage. */
  #hasWaited: boolean;
  /** The store has granted it, so its next renewal has a holder's priority. */
  #isGranted = false;
  /** When the first of the consecutive failures was seen. Monotonic. */
  #failingSinceMs: number | undefined;
  #alarm: Alarm | undefined;
  #backoff: Backoff | undefined;

  constructor(connection: LeaseConnection, spec: RequestSpec, hasWaited: boolean) {
    this.#connection = connection;
    this.#outageMs = spec.outageMs ?? 0;
    this.#hasWaited = hasWaited;
    this.#withdrawForMs = spec.ttlMs;
    this.isInner = spec.isInner === true;
    this.#obstacle = spec.obstacle;
    this.request = leaseRequestOf(spec, connection.clock);
  }

  /** Sends the request and waits for the outcome. Rejects with the signal's reason or a permanent engine error. */
  wait(signal: AbortSignal | undefined): Promise<Outcome> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => this.abandon(signal?.reason);
      this.#settle = (outcome) => {
        signal?.removeEventListener("abort", onAbort);
        resolve(outcome);
      };
      this.#fail = (error) => {
        signal?.removeEventListener("abort", onAbort);
        reject(error);
      };
      // First of all: a store may be at work while we do the rest.
      this.#ask(1);
      this.#noteReason(NOT_ANSWERED);
      signal?.addEventListener("abort", onAbort, { once: true });
      this.#connection.requests.set(this.request.requestId, this);
    });
  }

  /** Rejects the wait with `error` immediately and withdraws the request in the background. */
  abandon(error: unknown): void {
    const fail = this.#fail;
    if (fail === undefined) return;
    this.#withdraw();
    fail(error);
  }

  /** A wake-up: the store has granted the request with `token`. */
  granted(token: bigint): void {
    if (this.#settle === undefined) return;
    this.#isGranted = true;
    // A short waiting lease is always renewed, even if it is fresh: it may leave no room for `graceMs`.
    const hasFullLease = this.request.pendingTtlMs === this.request.ttlMs;
    if (!this.#answeredOnce) this.#wokenWith = token;
    else if (hasFullLease && this.#unbroken && this.#isFresh(this.#now())) this.#end(token);
    else this.check();
  }

  /** Renews the request and reads its state. */
  check(): void {
    if (this.#settle === undefined) return;
    if (this.#asking) {
      this.#checkAgain = true;
      return;
    }
    this.#asking = true;
    const sentAt = this.#now();
    this.#connection.renewals.renew({ ...this.request, isWaiting: !this.#isGranted }).then(
      (answer) =>
        answer.state === "busy" ? this.#checkFailed(busyError(this.request.name)) : this.#answered(answer, sentAt),
      (error: unknown) => this.#checkFailed(error),
    );
  }

  #ask(tries: number): void {
    const sentAt = this.#now();
    this.#lease ??= { from: sentAt, ttlMs: this.request.pendingTtlMs };
    this.#added = this.#connection.store.request(this.request).then(
      (answer) => this.#answered(answer, sentAt),
      (error: unknown) => this.#askFailed(error, tries),
    );
  }

  #askFailed(error: unknown, tries: number): void {
    if (this.#settle === undefined) return;
    this.#noteFailure(error);
    if (temporaryConditionOf(error) === undefined) this.#wasOnlyRefused = false;
    if (this.#outlasts(error)) warnOfRetry(this.#connection.engine, error);
    if ((isRetryable(error) && tries < ASK_TRIES) || this.#outlasts(error)) {
      // Only the reply may have been lost, so the retry has the same request id.
      this.#after(this.#retryMs(), () => this.#ask(tries + 1));
    } else {
      // The server refused every attempt, and would refuse the retries of a withdrawal as well.
      if (this.#wasOnlyRefused) this.#withdrawForMs = 0;
      this.abandon(error);
    }
  }

  #checkFailed(error: unknown): void {
    this.#asking = false;
    if (this.#settle === undefined) return;
    this.#noteFailure(error);
    warnOfRetry(this.#connection.engine, error);
    const leftMs = this.#untilOutageMs();
    if (leftMs > 0) this.#after(Math.min(this.#retryMs(), leftMs), () => this.check());
    else if (this.#outlasts(error)) this.#after(this.#retryMs(), () => this.check());
    else {
      const outage = new EngineUnavailableError("the store became unavailable while waiting", { cause: error });
      this.abandon(markTemporary(outage, temporaryConditionOf(error)));
    }
  }

  #noteFailure(error: unknown): void {
    this.#failingSinceMs ??= this.#connection.clock.monotonicMs();
    this.#noteReason(error instanceof Error ? error.message : String(error));
    if (this.#obstacle !== undefined) this.#obstacle.isOutage = this.#untilOutageMs() <= 0;
  }

  #untilOutageMs(): number {
    const confirmedAtMs = this.#lease?.from.monoMs ?? -Infinity;
    return confirmedAtMs + this.request.pendingTtlMs - this.#connection.clock.monotonicMs();
  }

  #outlasts(error: unknown): boolean {
    if (!this.#hasWaited || !isRetryable(error)) return false;
    return this.#connection.clock.monotonicMs() - (this.#failingSinceMs ?? 0) < this.#outageMs;
  }

  #answered(answer: Answer, sentAt: Instant): void {
    this.#asking = false;
    this.#backoff = undefined;
    if (this.#failingSinceMs !== undefined) endEpisode(this.#connection.engine);
    this.#failingSinceMs = undefined;
    this.#isGranted = answer.state === "held";
    if (this.#obstacle?.isOutage === true) this.#obstacle.isOutage = false;
    // A wake-up granted the request while this keep-alive was in flight, so the grant verifies itself.
    if (answer.state === "gone") this.#grant?.check();
    if (answer.state !== "held") this.#noteReason(undefined);
    if (this.#obstacle !== undefined && "holder" in answer) this.#obstacle.holder = answer.holder;
    if (this.#settle === undefined) return;
    if (answer.state === "busy") this.#finish("busy");
    else if (answer.state === "gone") this.#lapse();
    else {
      const now = this.#now();
      this.#learnLease(answer, sentAt, now);
      if (answer.state === "held") this.#held(answer.token, now);
      else this.#waitOn(answer.recheckMs);
    }
  }

  /** Records the explanation for a timeout error. */
  #noteReason(reason: string | undefined): void {
    if (this.#obstacle !== undefined) this.#obstacle.reason = reason;
  }

  #learnLease({ from, ttlMs }: AnsweredLease, sentAt: Instant, now: Instant): void {
    const lease = { from: from ?? sentAt, ttlMs };
    // A store that says when the lease began runs in this process: no copy of a command is on its way to it.
    if (from === undefined && remainingMs(this.#lease ?? lease, now) <= 0) this.#unbroken = false;
    this.#lease = laterLease(this.#lease ?? lease, lease);
    this.#answeredOnce = true;
  }

  /** Completes a granted request, after renewing it if too little of its lease is left. */
  #held(token: bigint, now: Instant): void {
    if (this.#isFresh(now)) {
      this.#end(token);
    } else if (this.#slowAnswers === MAX_REFRESHES) {
      this.abandon(slowStoreError(this.request.ttlMs));
    } else {
      this.#slowAnswers++;
      this.check();
    }
  }

  #waitOn(recheckMs: number | null): void {
    this.#hasWaited = true;
    const wokenWith = this.#wokenWith;
    this.#wokenWith = undefined;
    const { clock } = this.#connection;
    const keepAliveMs = this.#lease === undefined ? 0 : keepAliveDueMs(this.#lease) - clock.monotonicMs();
    this.#after(recheckMs === null ? keepAliveMs : Math.min(keepAliveMs, recheckMs + 1), () => this.check());
    if (wokenWith !== undefined) this.granted(wokenWith);
    else if (this.#checkAgain) {
      this.#checkAgain = false;
      this.check();
    }
  }

  #isFresh(now: Instant): boolean {
    return this.#lease !== undefined && isFresh(this.#lease, this.request.ttlMs, now);
  }

  #now(): Instant {
    return instant(this.#connection.clock);
  }

  #end(token: bigint): void {
    if (this.#lease === undefined) return;
    this.#grant = new LeaseGrant(this.#connection, this.request, token, this.#lease);
    if (this.#checkAgain) this.#grant.check();
    this.#finish(this.#grant);
  }

  /**
   * The request expired before the caller received it. It is still withdrawn, because SQLite keeps an expired request
   * while its guarded command runs, which would block this process's next request.
   */
  #lapse(): void {
    const settle = this.#settle;
    this.#withdraw();
    settle?.("lapsed");
  }

  #withdraw(): void {
    const { clock, releases, store } = this.#connection;
    const { name, requestId } = this.request;
    const added = this.#added;
    this.#finish(undefined);
    // The withdrawal must not overtake the command that adds the request.
    void releases.release(
      () => added.then(() => store.withdraw(name, requestId)),
      clock.monotonicMs() + this.#withdrawForMs,
    );
  }

  #finish(outcome: Outcome | undefined): void {
    const settle = this.#settle;
    this.#alarm?.cancel();
    this.#settle = undefined;
    this.#fail = undefined;
    if (outcome === undefined || outcome === "busy") this.#connection.requests.delete(this.request.requestId);
    if (outcome !== undefined) settle?.(outcome);
  }

  /** Replaces the request's single alarm. */
  #after(delayMs: number, run: () => void): void {
    const { alarms, clock } = this.#connection;
    this.#alarm?.cancel();
    this.#alarm = alarms.set(clock.monotonicMs() + delayMs, run);
  }

  /** How long to wait before the next try; grows until an answer comes. */
  #retryMs(): number {
    const longestMs = Math.max(FIRST_RETRY_MS, this.request.pendingTtlMs / 6);
    this.#backoff ??= new Backoff(this.#connection.clock, FIRST_RETRY_MS, longestMs);
    return this.#backoff.next();
  }
}
