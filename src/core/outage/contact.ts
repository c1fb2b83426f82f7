/** When the store last responded to a lock manager. An outage belongs to the connection, and outlasts any one call. */
import type { Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import { isRetryable } from "../../runtime/temporary-condition.ts";
import type { Engine, Lease } from "../contract/engine.ts";
import { deadlineMs } from "../contract/lease.ts";
import { pauseLeftMs } from "../contract/recovery-gate.ts";
import { Outages } from "./outages.ts";
import { Stopwatch } from "./stopwatch.ts";
import { MAX_RESPONSE_MS } from "./wait-limits.ts";

/** A Redis Cluster has far fewer shards, but their addresses can keep changing. */
const MAX_SHARDS = 2_000;
/** An earlier release may have been unanswered only because the event loop was blocked. */
const MIN_RELEASE_WAIT_MS = 200;
/** Requests that still fail report that at least this often. */
const REPORT_INTERVAL_MS = 10_000;
/** How long the other clients need after an outage to withdraw the requests that they have given up. */
const WITHDRAWAL_MS = 500;

/** The shards of a store fail independently. A store without shards has one, whose name is empty. */
export class Contacts {
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly stopwatch: Stopwatch;
  readonly #engine: Engine;
  readonly #outages: Outages;
  readonly #shards = new Map<string, Contact>();

  constructor(engine: Engine, alarms: Alarms) {
    this.clock = engine.clock;
    this.alarms = alarms;
    this.stopwatch = new Stopwatch(engine.clock, alarms);
    this.#engine = engine;
    this.#outages = new Outages(engine, this.stopwatch);
  }

  of(shard: string): Contact {
    const known = this.#shards.get(shard);
    if (known !== undefined) return known;
    if (this.#shards.size === MAX_SHARDS) this.#shards.clear();
    const contact = new Contact(this.#engine, this.stopwatch, this.#outages, shard);
    this.#shards.set(shard, contact);
    return contact;
  }
}

/** The contact with one shard. Times are those of the stopwatch, unless they are marked as monotonic. */
export class Contact {
  readonly #engine: Engine;
  readonly #stopwatch: Stopwatch;
  readonly #outages: Outages;
  readonly #shard: string;
  /** The time of the last response to a request or a probe. */
  #heardAtMs = -Infinity;
  /** The time of the last response to a request. A probe does not count, because a read can succeed where writes hang. */
  #servedAtMs = -Infinity;
  /** The time of the last such response that followed `MAX_RESPONSE_MS` without one. The shard may just have been idle. */
  #gapEndMs = -Infinity;
  /** The end of the last such gap in which a request has waited for that long. */
  #resumedAtMs = -Infinity;
  /** The time of the last response to a renewal. */
  #renewedAtMs = -Infinity;
  /** When a request last found the shard unavailable. */
  #failedAtMs = -Infinity;
  /** The end of the recovery pause that a request has last met. Monotonic. */
  #pausedUntilMs = -Infinity;
  /** When the last probe ended; `Infinity` while one is in flight. */
  #probedAtMs = -Infinity;
  /** When the first probe since the last response was sent, or `Infinity`. */
  #probingSinceMs = Infinity;
  /** When the first release since the last response began, or `Infinity`. Monotonic. */
  #releasingSinceMs = Infinity;

  constructor(engine: Engine, stopwatch: Stopwatch, outages: Outages, shard: string) {
    this.#engine = engine;
    this.#stopwatch = stopwatch;
    this.#outages = outages;
    this.#shard = shard;
  }

  /**
   * Whether a request that queued at `queuedAtMs` may be waiting only for abandoned ones. A store that resumes also grants
   * the requests that their callers have given up meanwhile, until they are withdrawn.
   */
  mayFollowAbandoned(queuedAtMs: number): boolean {
    return queuedAtMs >= this.#resumedAtMs && this.#stopwatch.nowMs() < this.#resumedAtMs + WITHDRAWAL_MS;
  }

  /**
   * The shard has responded to a call that has waited for that since `sentAtMs`. `provesOpen` means that a recovery pause
   * would have prevented that response.
   */
  responded(sentAtMs: number, provesOpen: boolean): void {
    this.#heard();
    // The first response also has to wait for a connection.
    const isFirst = this.#servedAtMs === -Infinity;
    if (!isFirst && this.#heardAtMs - this.#servedAtMs >= MAX_RESPONSE_MS) this.#gapEndMs = this.#heardAtMs;
    // The request that has waited longest need not be the first to get its response.
    if (this.#gapEndMs - sentAtMs >= MAX_RESPONSE_MS) this.#resumedAtMs = this.#gapEndMs;
    this.#servedAtMs = this.#heardAtMs;
    this.#releasingSinceMs = Infinity;
    if (provesOpen) this.#pausedUntilMs = -Infinity;
    this.#endOutage();
  }

  /** A call has had no response for `silenceMs`. `failure` is its latest error, if it has had one. */
  failed(silenceMs: number, failure: Error | undefined): void {
    this.#failedAtMs = this.#stopwatch.nowMs();
    const leftMs = pauseLeftMs(failure);
    if (leftMs > 0) this.#pausedUntilMs = this.#engine.clock.monotonicMs() + leftMs;
    this.#outages.failed(this.#shard, Math.max(this.#failedAtMs - silenceMs, this.#servedAtMs), failure);
  }

  /** An automatic renewal has ended after `durationMs`, with `error` if it failed. */
  renewalEnded(durationMs: number, error: unknown): void {
    const nowMs = this.#stopwatch.nowMs();
    if (isRetryable(error)) {
      const sinceMs = Math.max(nowMs - durationMs, this.#servedAtMs, this.#renewedAtMs);
      return this.#outages.failed(this.#shard, sinceMs, error);
    }
    this.#renewedAtMs = nowMs;
    // A store can renew leases while it refuses requests.
    const areRequestsFailing = this.#failedAtMs > this.#servedAtMs && nowMs - this.#failedAtMs < REPORT_INTERVAL_MS;
    // A store that has lost the lock may be in a recovery pause, which no request has met yet.
    if (!areRequestsFailing && error === undefined) this.#endOutage();
  }

  /** For how long the probes, or a call that has been waiting for a response since `sentAtMs`, have had none. */
  silenceMs(sentAtMs: number, hasFailed: boolean): number {
    // A store that is working through a burst of requests is available, although the last of them wait long.
    const sinceMs = hasFailed ? sentAtMs : Math.max(sentAtMs, this.#servedAtMs);
    return Math.max(0, this.#stopwatch.nowMs() - Math.min(sinceMs, this.#probingSinceMs));
  }

  /**
   * Reads `name`, unless there has been a response or a probe within `idleMs`. A queued request sends nothing for
   * seconds, and would not notice that the store has failed.
   */
  async probe(name: string, idleMs: number): Promise<void> {
    const stopwatch = this.#stopwatch;
    const nowMs = stopwatch.nowMs();
    if (nowMs - Math.max(this.#heardAtMs, this.#probedAtMs) < idleMs) return;
    this.#probingSinceMs = Math.min(this.#probingSinceMs, nowMs);
    this.#probedAtMs = Infinity;
    stopwatch.start();
    try {
      await this.#engine.inspect(name, { holdersOnly: true });
      this.#heard();
    } catch (error) {
      if (!isRetryable(error)) this.#heard();
    }
    stopwatch.stop();
    this.#probedAtMs = stopwatch.nowMs();
  }

  /**
   * Returns when the wait for the release of `lease` ends. Monotonic. The releases of one outage share `releaseWaitMs`,
   * or nested locks would each hold back the result for that long. With `isSent`, that release began earlier.
   */
  beginRelease(lease: Lease, releaseWaitMs: number, isSent: boolean): number {
    const nowMs = this.#engine.clock.monotonicMs();
    // A renewal is a response too.
    const sinceMs = this.#releasingSinceMs < lease.from.monoMs ? nowMs : Math.min(this.#releasingSinceMs, nowMs);
    // Otherwise no confirmation would follow.
    if (!isSent && nowMs < deadlineMs(lease)) this.#releasingSinceMs = sinceMs;
    return Math.max(nowMs + MIN_RELEASE_WAIT_MS, sinceMs + releaseWaitMs);
  }

  /** The engine has completed the release of `lease`. It also does that without a response, when the lease expires. */
  endRelease(lease: Lease): void {
    if (this.#engine.clock.monotonicMs() < deadlineMs(lease)) this.#releasingSinceMs = Infinity;
  }

  /** A store that pauses still serves renewals, steals and the records of jobs. */
  #endOutage(): void {
    if (this.#engine.clock.monotonicMs() >= this.#pausedUntilMs) this.#outages.recovered(this.#shard);
  }

  #heard(): void {
    this.#heardAtMs = this.#stopwatch.nowMs();
    this.#probingSinceMs = Infinity;
  }
}
