/**
 * The `Obstacle` of one call, from whose changes the manager learns when the store responds. internals/design/core.md has
 * a diagram of that flow.
 */
import { type DeadlockMember, NOT_ANSWERED } from "../../runtime/errors.ts";
import type { Client, Obstacle } from "../contract/engine.ts";
import { failureOf, noteUnanswered } from "../contract/obstacle.ts";
import { MAX_RESPONSE_MS, type ShardContact, type StoreContacts } from "./contact.ts";
import type { TimeoutFacts } from "./timeout-error.ts";

/** Its public fields are copied to the lock thread, so they must be plain data. */
export class WatchedObstacle implements Obstacle {
  failure: Obstacle["failure"];
  isOutage: boolean | undefined;
  shard: string | undefined;
  timesOutAtMs: number | undefined;
  /** Set by the deadlock detector. */
  cycle: readonly DeadlockMember[] | undefined;
  /** The time that earlier steps of the call have lost to a blocked event loop; see `WaitWatch`. */
  blockedMs = 0;
  readonly #contacts: StoreContacts;
  /** The name that was last requested, as a set's can be on different shards. Undefined until the store is involved. */
  #name: string | undefined;
  #holder: Client | undefined;
  /** The store has named a holder, of any name of a set. */
  #wasBusy = false;
  #reason: string | undefined;
  /** When `reason` was first set after the last response, or `Infinity`. On the stopwatch. */
  #unansweredSinceMs = Infinity;
  #refusal: Error | undefined;
  #watchers = 0;
  #runsStopwatch = false;

  constructor(contacts: StoreContacts) {
    this.#contacts = contacts;
  }

  get holder(): Client | undefined {
    return this.#holder;
  }

  set holder(holder: Client | undefined) {
    this.#holder = holder;
    this.#wasBusy ||= holder !== undefined;
  }

  get reason(): string | undefined {
    return this.#reason;
  }

  /** Clearing the reason is the only way in which the engine contract reports a response to a request that waits. */
  set reason(reason: string | undefined) {
    if (reason === undefined) this.#endSilence();
    else if (this.#reason === undefined) this.#beginSilence();
    this.#reason = reason;
    this.#switchStopwatch();
  }

  /** The manager's contact with the shard of this call's name. */
  get contact(): ShardContact {
    return this.#contacts.of(this.shard);
  }

  /** For how long this call or the probes of its shard have had no response. */
  get silenceMs(): number {
    if (this.#name === undefined) return 0;
    const { probingSinceMs, servedAtMs } = this.contact;
    const hasFailed = this.failure !== undefined || this.#refusal !== undefined;
    // A store that is working through a burst of requests is available, although the last of them wait long.
    const sinceMs = hasFailed ? this.#unansweredSinceMs : Math.max(this.#unansweredSinceMs, servedAtMs);
    return Math.max(0, this.#contacts.stopwatch.nowMs() - Math.min(sinceMs, probingSinceMs));
  }

  /** The store has neither reported the lock as busy nor failed, but could still respond in the time of a healthy one. */
  get isUndecided(): boolean {
    const isUnanswered = this.#reason !== undefined && !this.#wasBusy && !this.#hasRefused;
    return isUnanswered && this.silenceMs < MAX_RESPONSE_MS;
  }

  /** The error that ended the last attempt, if the store has not responded since, or has failed in the same way. */
  get lastRefusal(): Error | undefined {
    if (this.#reason === undefined) return undefined;
    return this.failure === undefined || this.failure === failureOf(this.#refusal) ? this.#refusal : undefined;
  }

  /** Whether the store grants nothing because it may have lost locks. */
  get isRecovering(): boolean {
    return this.failure === "recovering" || failureOf(this.lastRefusal) === "recovering";
  }

  /** The most specific description of the store's failure. */
  get explanation(): string | undefined {
    return this.lastRefusal?.message ?? this.#reason;
  }

  beginRequest(name: string): void {
    this.#name = name;
  }

  /** Until `endWatch`, a silence leaves out the time for which the event loop is blocked. */
  beginWatch(): void {
    this.#watchers++;
    this.#switchStopwatch();
  }

  endWatch(): void {
    this.#watchers--;
    this.#switchStopwatch();
  }

  /** Probes the shard of the last request, unless that request is still unanswered; see `ShardContact.probe`. */
  probe(idleMs: number): void {
    if (this.#name !== undefined && this.#reason === undefined) void this.contact.probe(this.#name, idleMs);
  }

  /** An attempt has failed with `refusal`, and the manager will make another. */
  beginRetry(refusal: Error): void {
    this.#refusal = refusal;
    noteUnanswered(this);
  }

  endRetries(): void {
    this.#refusal = undefined;
  }

  /** Called when `waitMs` ends. */
  atTimeout(storeWaitMs: number): TimeoutFacts {
    const isOutage = !this.#isContention(storeWaitMs);
    const hasResponded = this.#reason === undefined || (this.#wasBusy && this.explanation === NOT_ANSWERED);
    const reason = isOutage && hasResponded ? "the store has stopped responding" : this.explanation;
    return { holder: this.#holder, reason, isOutage, cycle: this.cycle };
  }

  /** Whether the failure is one that a mere reconnection cannot cause. */
  get #hasRefused(): boolean {
    const isCondition = this.failure !== undefined && this.failure !== "unavailable";
    return this.isOutage === true || isCondition || this.lastRefusal !== undefined;
  }

  /** Whether the store has reported the lock as busy, and has not failed since. */
  #isContention(storeWaitMs: number): boolean {
    if (this.isOutage === true || this.silenceMs >= Math.min(MAX_RESPONSE_MS, storeWaitMs)) return false;
    return this.#reason === undefined || (this.#wasBusy && !this.#hasRefused);
  }

  #beginSilence(): void {
    this.#unansweredSinceMs = this.#contacts.stopwatch.nowMs();
  }

  #endSilence(): void {
    this.#unansweredSinceMs = Infinity;
    this.contact.noteResponse();
  }

  /** The stopwatch ticks while it runs, which a request that only waits for a busy lock does not need. */
  #switchStopwatch(): void {
    const isNeeded = this.#watchers > 0 && this.#reason !== undefined;
    if (isNeeded === this.#runsStopwatch) return;
    this.#runsStopwatch = isNeeded;
    if (isNeeded) this.#contacts.stopwatch.start();
    else this.#contacts.stopwatch.stop();
  }
}
