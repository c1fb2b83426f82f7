/** The life of one request: it attempts to acquire the lock, and waits with a claim between attempts. */
import { Backoff } from "../../runtime/backoff.ts";
import { instant, sleep } from "../../runtime/clock.ts";
import type { Client, Engine, RequestSpec } from "../../core/contract/engine.ts";
import { type ConfigError, EngineUnavailableError } from "../../runtime/errors.ts";
import { endEpisode, warnOfRetry } from "../../runtime/temporary-condition.ts";
import { remainingMs } from "../../core/contract/lease.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { outlasts } from "../../core/contract/wait-policy.ts";
import type { Removals } from "../../core/lease/removals.ts";
import { AskedNodes } from "./asked-nodes.ts";
import { QuorumAttempt, type AttemptResult } from "./acquire.ts";
import type { AttemptLimiter } from "./attempt-limiter.ts";
import { ReconnectAllowance } from "./reconnect-allowance.ts";
import { Claim } from "./reserve.ts";
import { type GrantParts, RedlockGrant } from "./grant.ts";
import type { LocalQueue, LocalRequest } from "./wait.ts";
import { type Release, releaseVotes } from "./release.ts";
import { nodeLeaseMs } from "./options.ts";
import type { Wakeups } from "./wakeups.ts";

export interface AcquisitionParts extends GrantParts {
  readonly engine: Engine;
  /** The wake-up channel of this process. */
  readonly channel: string;
  readonly wakeups: Wakeups;
  readonly limiter: AttemptLimiter;
  /** Aborted when the engine withdraws its requests. */
  readonly withdrawing: AbortSignal;
  /** Called with the reason at the same time: a listener here costs a request much less than one of the signal. */
  readonly onWithdraw: Set<(reason: unknown) => void>;
  /** The releases of the votes of attempts whose request was withdrawn. */
  readonly abandoned: Removals;
  add(grant: RedlockGrant): void;
  /** Whether this process holds the lock. */
  holds(name: string): boolean;
}

type Failure = Exclude<AttemptResult, { state: "won" }>;

/** The number of attempts when too few nodes respond. */
const SILENT_TRIES = 4;
const FIRST_SILENT_PAUSE_MS = 40;
/** How long to keep retrying nodes that appear to have no vote, because that information may be stale. */
const OUTDATED_TIMEOUT_MS = 1_000;
/** The number of attempts that a non-waiting request makes while the votes are split. */
const SPLIT_TRIES = 12;
const MAX_SPLIT_PAUSE_MS = 500;
/** A grant that arrives with most of its lease used up is released. The request fails after this many. */
const SLOW_TRIES = 3;
const CLEANUP_TIMEOUT_MS = 1_000;
/** How often a waiter polls if it receives no wake-ups. */
const POLL_MS = 500;

/** The result of an attempt that won with too little of its lease left. No other client is in the way. */
const TOO_SLOW: Failure = { state: "busy", held: false, channels: [] };

const UNRELEASED_VOTES = "the nodes have not yet released the votes of an attempt that got no response";

/** The client's JSON, as the nodes store it. */
export function textOf({ client: { clientId, host, pid }, value }: RequestSpec): string {
  return JSON.stringify({ clientId, host, pid, value });
}

export class Acquisition {
  readonly #parts: AcquisitionParts;
  readonly #spec: RequestSpec;
  readonly #signal: AbortSignal | undefined;
  readonly #client: string;
  readonly #leaseMs: number;
  readonly #startedAtMs: number;
  #claim: Claim | undefined;
  #splitBackoff: Backoff | undefined;
  #silentBackoff: Backoff | undefined;
  /** Found after the last attempt without a quorum. It explains that better than the errors of the nodes. */
  #configError: ConfigError | undefined;
  #silentTries = 0;
  #wasUnanswered = false;
  /** Since when attempts have failed because nodes may not vote. */
  #withoutVotesSinceMs: number | undefined;
  /** Other requests compete for the lock. */
  #contended = false;
  #splitTries = 0;
  #ownVoteTries = 0;
  #slowTries = 0;
  /** That of a request without a queue. */
  #allowance: ReconnectAllowance | undefined;
  /**
   * Resolves when a majority has dropped the votes of the attempts that got no response, or of the previous holder in
   * this process.
   */
  #cleanup: Promise<unknown> | undefined;

  constructor(parts: AcquisitionParts, spec: RequestSpec, signal: AbortSignal | undefined) {
    this.#parts = parts;
    this.#spec = spec;
    this.#signal = signal;
    this.#client = textOf(spec);
    this.#leaseMs = nodeLeaseMs(spec.ttlMs, parts.group.settings);
    this.#startedAtMs = this.#now();
  }

  /** Makes one attempt, and retries only while the lock has no holder. */
  async once(): Promise<RedlockGrant | null> {
    // A vote can overtake a release that is sent again after NOSCRIPT.
    this.#cleanup = this.#parts.releasing.of(this.#spec.name) ?? this.#parts.abandoned.of(this.#spec.name);
    for (let isFirst = true; ; isFirst = false) {
      const outcome = await this.#attempt(false);
      if (outcome instanceof RedlockGrant) return outcome;
      // An attempt that was aborted in the same turn is recorded only after this one has begun.
      if (isFirst) this.#cleanup ??= this.#parts.abandoned.of(this.#spec.name);
      if (outcome.state === "silent") {
        await this.#afterSilence(outcome);
      } else if (this.#cleanup !== undefined) {
        // The request may have collided with its own earlier votes.
        await this.#orAborted(Promise.race([this.#cleanup, sleep(this.#parts.group.clock, CLEANUP_TIMEOUT_MS)]));
        this.#cleanup = undefined;
      } else if (this.#isBlockedBySelf(outcome)) {
        if (++this.#ownVoteTries >= SPLIT_TRIES) throw new EngineUnavailableError(UNRELEASED_VOTES);
        await this.#pause(this.#splitPauseMs());
      } else {
        if (outcome.held || ++this.#splitTries >= SPLIT_TRIES) return null;
        await this.#pause(this.#splitPauseMs());
      }
    }
  }

  /**
   * Competes for the lock as the first request of `queue`, until granted. `first`: no request was ahead in this
   * process.
   */
  async wait(queue: LocalQueue, request: LocalRequest, first: boolean): Promise<RedlockGrant> {
    this.#wasUnanswered = this.#parts.abandoned.of(this.#spec.name) !== undefined;
    if (!first) {
      this.#contended = true;
      await this.#turn(queue, request);
      // The request ahead may have left before any response, and only an attempt shows that the nodes respond.
      if (queue.allowance !== undefined) this.#silentTries = SILENT_TRIES;
      else if (queue.isConfirmed) await this.#listen(queue, request);
    }
    for (;;) {
      const outcome = await this.#attempt(true);
      if (outcome === TOO_SLOW) continue;
      if (!(outcome instanceof RedlockGrant) && outcome.state === "silent") {
        await this.#afterSilence(outcome, queue);
        continue;
      }
      if (!(outcome instanceof RedlockGrant) && this.#isBlockedBySelf(outcome)) {
        // Votes that stay are not a late attempt's, and the request then waits for them as for any holder.
        this.#wasUnanswered = ++this.#ownVoteTries < SPLIT_TRIES;
        await this.#pause(this.#splitPauseMs());
        continue;
      }
      if (queue.allowance !== undefined) endEpisode(this.#parts.engine);
      queue.confirm();
      if (outcome instanceof RedlockGrant) return outcome;
      this.#silentTries = 0;
      this.#silentBackoff = undefined;
      this.#configError = undefined;
      this.#withoutVotesSinceMs = undefined;
      if (outcome.held) {
        this.#splitBackoff = undefined;
        await this.#listen(queue, request);
      } else {
        await this.#pause(this.#splitPauseMs());
      }
    }
  }

  /** Must follow a `wait` that rejects. The nodes may have chosen this request, and the other waiters are asleep. */
  abandon(): void {
    if (this.#claim === undefined) return;
    this.#releaseClaim(this.#claim, "next");
  }

  /**
   * Whether the other votes are all of this process, although it does not hold the lock. A node may have executed an
   * unanswered attempt, whose release is being retried in the background. That vote must not be taken for a holder.
   */
  #isBlockedBySelf(failure: Failure): boolean {
    if (!this.#wasUnanswered || failure.state !== "busy") return false;
    const { channels } = failure;
    if (channels.length === 0 || this.#parts.holds(this.#spec.name)) return false;
    return channels.every((channel) => channel === this.#parts.channel);
  }

  /** Waits until this request is the first of its queue. */
  #turn(queue: LocalQueue, request: LocalRequest): Promise<void> {
    if (queue.requests[0] === request) return Promise.resolve();
    return this.#orAborted(new Promise((resolve) => (request.onTurn = resolve)));
  }

  /** Waits until the lock may be free: for a wake-up, the expiry of the current lease, or one keep-alive period. */
  async #listen(queue: LocalQueue, { pendingTtlMs }: LocalRequest): Promise<void> {
    const { wakeups, limiter, group } = this.#parts;
    await this.#orAborted(wakeups.open());
    const isSubscribed = wakeups.hasQuorum;
    if (isSubscribed) this.#claim = new Claim(this.#newRequestId(), group.nodeTimeMs(this.#startedAtMs), this.#client);
    const periodMs = Math.min(pendingTtlMs / 3, isSubscribed ? Infinity : POLL_MS);
    const keepAliveMs = periodMs * (0.8 + 0.2 * group.clock.random());
    await this.#orAborted(queue.waitUntilFree(isSubscribed ? this.#claim : undefined, keepAliveMs));
    // A random delay keeps the woken processes from voting simultaneously and splitting the votes.
    if (queue.wokenProcesses > 1) {
      const spreadMs = queue.wokenProcesses * Math.max(1, limiter.averageMs);
      await this.#pause(Math.min(spreadMs, MAX_SPLIT_PAUSE_MS) * group.clock.random());
    }
  }

  /** Each attempt and each claim has its own id, so that a late release cannot take the votes of the next one. */
  #newRequestId(): string {
    return `${this.#parts.channel}.${newRequestId(this.#parts.group.clock)}`;
  }

  #releaseClaim({ requestId, askedNodes }: Claim, mode: Release["mode"]): void {
    const { group, releases } = this.#parts;
    const untilMs = this.#now() + this.#leaseMs;
    void releaseVotes(group, releases, { name: this.#spec.name, requestId, askedNodes, untilMs, mode });
  }

  async #attempt(retries: boolean): Promise<RedlockGrant | Failure> {
    const { group, releases, limiter } = this.#parts;
    const turn = limiter.begin();
    try {
      if (turn !== undefined) await this.#orAborted(turn);
    } catch (error) {
      void turn?.then(() => limiter.end());
      throw error;
    }
    const { name, ttlMs } = this.#spec;
    const leaseMs = this.#leaseMs;
    if (this.#claim?.askedNodes.released === false) this.#releaseClaim(this.#claim, "drop");
    const requestId = this.#newRequestId();
    const askedNodes = new AskedNodes();
    const untilMs = this.#now() + leaseMs;
    const attempt = QuorumAttempt.run(group, { name, requestId, leaseMs, client: this.#client, askedNodes });
    void attempt.then(() => limiter.end());
    // Even a request that will retry wakes the waiters: one of them may have gone to sleep because of these votes.
    const release = (isFinal: boolean): Promise<void> => {
      const mode = isFinal && this.#claim !== undefined ? "next" : "wake";
      return releaseVotes(group, releases, { name, requestId, askedNodes, untilMs, mode });
    };
    let result: AttemptResult;
    try {
      result = await this.#orAborted(attempt);
    } catch (error) {
      // `close` waits for this, so that votes still in flight are released.
      const released = releases.release(() => attempt.then(() => release(true)), untilMs);
      this.#parts.abandoned.add(name, released);
      throw error;
    }
    if (result.state !== "won") {
      this.#contended ||= result.state === "busy";
      this.#wasUnanswered ||= result.state === "silent";
      const released = release(!retries);
      if (!retries && result.state === "silent") this.#cleanup = Promise.all([this.#cleanup, released]);
      this.#report(result);
      return result;
    }
    const lease = { from: result.from, ttlMs };
    const [client, contended, voters, token] = [this.#client, this.#contended, result.voters, BigInt(result.token)];
    const won = { name, requestId, client, leaseMs, lease, askedNodes, voters, token, contended };
    const grant = new RedlockGrant(this.#parts, won);
    if (remainingMs(lease, instant(group.clock)) >= this.#spec.graceMs + ttlMs / 3) {
      limiter.won(this.#now() - result.from.monoMs);
      this.#parts.add(grant);
      return grant;
    }
    await this.#orAborted(grant.release());
    if (++this.#slowTries >= SLOW_TRIES) {
      throw new EngineUnavailableError(
        `a majority of the nodes responds too slowly for a ttlMs of ${ttlMs}. Increase ttlMs.`,
      );
    }
    return TOO_SLOW;
  }

  #report(failure: Failure): void {
    const { progress } = this.#spec;
    if (progress === undefined || this.#isBlockedBySelf(failure)) return;
    if (failure.state === "busy") progress.queued(failure.holder ? (JSON.parse(failure.holder) as Client) : undefined);
    else
      progress.failed(this.#configError ?? new EngineUnavailableError(this.#parts.group.outage(failure.why).message));
  }

  /** Waits before the next attempt, or throws if a retry is pointless. */
  async #afterSilence({ why, outdated }: Failure & { state: "silent" }, queue?: LocalQueue): Promise<void> {
    const { group } = this.#parts;
    const configError = await this.#orAborted(group.configError());
    this.#configError = configError;
    if (configError !== undefined) {
      if (!outlasts(this.#spec, configError)) throw configError;
      this.#spec.progress?.failed(configError);
    }
    if (outdated && configError === undefined) {
      this.#withoutVotesSinceMs ??= this.#now();
      const leftMs = this.#withoutVotesSinceMs + OUTDATED_TIMEOUT_MS - this.#now();
      // An attempt can fail without any I/O, so a retry without a pause could block the event loop.
      if (leftMs > 0) return await this.#orAborted(group.changeWithQuorum(group.hasQuorum() ? 1 : leftMs));
    }
    const { message, passes } = group.outage(why);
    if (passes && configError === undefined) {
      if (queue === undefined) throw new EngineUnavailableError(message);
      queue.allowance = undefined;
      await this.#orAborted(group.changeWithQuorum(1_000));
      return;
    }
    const allowance = queue?.allowance ?? this.#allowance ?? new ReconnectAllowance(group);
    if (queue === undefined) this.#allowance = allowance;
    else queue.allowance = allowance;
    const hasTriesLeft = ++this.#silentTries < SILENT_TRIES;
    const mayRecover = group.mayRecover(allowance) || hasTriesLeft;
    if (!mayRecover || group.lacksClockQuorum) {
      const error = configError ?? new EngineUnavailableError(message);
      if (!outlasts(this.#spec, error)) throw error;
      warnOfRetry(this.#parts.engine, error);
      queue?.setOutage(error);
    }
    this.#silentBackoff ??= new Backoff(group.clock, FIRST_SILENT_PAUSE_MS, 1_000);
    const delayMs = this.#silentBackoff.next();
    if (group.hasQuorum()) await this.#pause(delayMs);
    else await this.#orAborted(group.changeWithQuorum(delayMs).then(() => group.reconnected()));
  }

  #splitPauseMs(): number {
    const { group, limiter } = this.#parts;
    this.#splitBackoff ??= new Backoff(group.clock, 2 * Math.max(1, limiter.averageMs), MAX_SPLIT_PAUSE_MS);
    return this.#splitBackoff.next();
  }

  #pause(ms: number): Promise<void> {
    return this.#orAborted(sleep(this.#parts.group.clock, ms));
  }

  /** Settles like `work`, or rejects with the signal's reason as soon as it aborts. */
  #orAborted<T>(work: Promise<T>): Promise<T> {
    const signal = this.#signal;
    if (signal === undefined) return work;
    return new Promise((resolve, reject) => {
      if (signal.aborted) {
        reject(signal.reason);
        return;
      }
      const { withdrawing, onWithdraw } = this.#parts;
      const onAbort = (): void => reject(signal.reason);
      if (signal === withdrawing) onWithdraw.add(onAbort);
      else signal.addEventListener("abort", onAbort);
      void work.then(resolve, reject).then(() => {
        if (signal === withdrawing) onWithdraw.delete(onAbort);
        else signal.removeEventListener("abort", onAbort);
      });
    });
  }

  #now(): number {
    return this.#parts.group.clock.monotonicMs();
  }
}
