/** What has happened to the requests of one call. It only records; `Wait` draws the conclusions. */
import type { DeadlockMember } from "../../runtime/errors.ts";
import { isBackpressure, temporaryConditionOf } from "../../runtime/temporary-condition.ts";
import type { Client } from "../contract/client.ts";
import type { Progress } from "../contract/progress.ts";
import { type Pause, pauseError } from "../contract/recovery-gate.ts";
import { isFullQueue } from "../contract/wait-policy.ts";
import type { Contact, Contacts } from "./contact.ts";

/**
 * Only a response leads back to `answered`, and no other event leads back to an earlier state.
 * - `answered`: the call awaits no response.
 * - `unanswered`: it awaits one, possibly after failures that a reconnection can cause.
 * - `refused`: since the last response, the store has been unreachable or in a temporary condition.
 */
type State = "answered" | "unanswered" | "refused";

export class CallProgress implements Progress {
  readonly contacts: Contacts;
  /** Set by the deadlock detector. */
  cycle: readonly DeadlockMember[] | undefined;
  /** The time that earlier waits of the call have lost to a blocked event loop; see `Wait`. */
  blockedMs = 0;
  #state: State = "answered";
  /** When the state last left `answered`, or `Infinity` in that state. On the stopwatch. */
  #sentAtMs = Infinity;
  /** The latest one since the last response. */
  #failure: Error | Pause | undefined;
  /** The name that was last requested, as a set's can be on different shards. Undefined until the store is involved. */
  #name: string | undefined;
  #shard = "";
  #holder: Client | undefined;
  #wasBusy = false;
  #firstHolder: Client | undefined;
  #wasPaused = false;
  /** When the store first queued the request for that name. On the stopwatch. */
  #queuedAtMs: number | undefined;
  /** The number of waits in progress, and the end of the latest. Monotonic. */
  #waits = 0;
  #untilMs = Infinity;
  #runsStopwatch = false;

  constructor(contacts: Contacts) {
    this.contacts = contacts;
  }

  get state(): State {
    return this.#state;
  }

  get holder(): Client | undefined {
    return this.#holder;
  }

  /** Whether the store has named a holder, of any name of a set. */
  get wasBusy(): boolean {
    return this.#wasBusy;
  }

  /** The first holder that the store has named for the last requested name. */
  get firstHolder(): Client | undefined {
    return this.#firstHolder;
  }

  /** Whether that name may have no real holder; see `Contact.mayFollowAbandoned`. */
  get isHolderDoubted(): boolean {
    return this.#queuedAtMs !== undefined && this.contact.mayFollowAbandoned(this.#queuedAtMs);
  }

  /** Whether the request for that name has met a pause. */
  get wasPaused(): boolean {
    return this.#wasPaused;
  }

  /** The latest failure since the last response. That of a pause states the time that is left now. */
  get failure(): Error | undefined {
    const failure = this.#failure;
    return failure === undefined || failure instanceof Error ? failure : pauseError(failure, this.contacts.clock);
  }

  /** Whether the store grants nothing because it may have lost locks. An engine that rejects reports that as an error. */
  get isPaused(): boolean {
    const failure = this.#failure;
    return failure instanceof Error ? temporaryConditionOf(failure) === "recovering" : failure !== undefined;
  }

  /** The manager's contact with the shard of the last request. */
  get contact(): Contact {
    return this.contacts.of(this.#shard);
  }

  /** For how long this call or the probes of its shard have had no response. */
  get silenceMs(): number {
    return this.#name === undefined ? 0 : this.contact.silenceMs(this.#sentAtMs, this.#failure !== undefined);
  }

  get timesOutAtMs(): number | undefined {
    const { clock } = this.contacts;
    return this.#untilMs === Infinity ? undefined : clock.wallMs() + this.#untilMs - clock.monotonicMs();
  }

  /** The events that follow concern `name`. */
  requested(name: string): void {
    if (name === this.#name) return;
    this.#name = name;
    this.#holder = undefined;
    this.#firstHolder = undefined;
    this.#wasPaused = false;
    this.#queuedAtMs = undefined;
  }

  routed(shard: string): void {
    this.#shard = shard;
  }

  sent(): void {
    if (this.#state === "answered") this.#enter("unanswered");
  }

  /** The store has responded to any operation of the call. See `Contact.responded`. */
  responded(provesOpen: boolean = false): void {
    // A store that pauses, or lacks capacity, has not been silent.
    const wasDeferred = this.isPaused || isBackpressure(this.#failure) || isFullQueue(this.#failure);
    const sentAtMs = wasDeferred ? Infinity : this.#sentAtMs;
    this.#failure = undefined;
    this.#enter("answered");
    this.contact.responded(sentAtMs, provesOpen);
  }

  queued(holder?: Client): void {
    this.#holder = holder;
    this.#firstHolder ??= holder;
    this.#wasBusy ||= holder !== undefined;
    this.responded();
    this.#queuedAtMs ??= this.contacts.stopwatch.nowMs();
  }

  failed(error: unknown): void {
    this.#failure = asError(error);
    if (temporaryConditionOf(error) === undefined) this.sent();
    else this.#enter("refused");
    this.reportFailure();
  }

  unavailable(error: unknown): void {
    this.#failure = asError(error);
    this.#enter("refused");
    this.reportFailure();
  }

  paused(pause: Pause): void {
    this.#failure = pause;
    this.#enter("refused");
    this.reportFailure();
  }

  /** Tells the contact that this call finds the store unavailable. */
  reportFailure(): void {
    this.#wasPaused ||= this.isPaused;
    this.contact.failed(this.silenceMs, this.failure);
  }

  /** Probes the shard of the last request, unless that request awaits a response itself; see `Contact.probe`. */
  probe(idleMs: number): void {
    if (this.#name !== undefined && this.#state === "answered") void this.contact.probe(this.#name, idleMs);
  }

  /** Until `endWait`, a silence leaves out the time for which the event loop is blocked. */
  beginWait(untilMs: number): void {
    this.#waits++;
    this.#untilMs = untilMs;
    this.#switchStopwatch();
  }

  endWait(): void {
    this.#waits--;
    this.#switchStopwatch();
  }

  /** The only place that changes the state. */
  #enter(next: State): void {
    if (next === "answered") this.#sentAtMs = Infinity;
    else if (this.#state === "answered") this.#sentAtMs = this.contacts.stopwatch.nowMs();
    this.#state = next;
    this.#switchStopwatch();
  }

  /** The stopwatch ticks while it runs, which a request that only waits for a busy lock does not need. */
  #switchStopwatch(): void {
    const isNeeded = this.#waits > 0 && this.#state !== "answered";
    if (isNeeded === this.#runsStopwatch) return;
    this.#runsStopwatch = isNeeded;
    if (isNeeded) this.contacts.stopwatch.start();
    else this.contacts.stopwatch.stop();
  }
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
