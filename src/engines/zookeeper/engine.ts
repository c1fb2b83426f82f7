/**
 * The ZooKeeper engine. `request` creates a node in the current session (sessions.ts, fair-request.ts) and waits until
 * it reaches the front of the queue (session-queue.ts). The resulting grant (grant.ts) lasts until it is released, its
 * node is deleted, or the session ends.
 */
import type { AcceptedRisks } from "../../config/accept.ts";
import { withTriggerPoll } from "../../config/trigger-poll.ts";
import { unlessAborted } from "../../runtime/abort.ts";
import { Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import type {
  Engine,
  Grant,
  InspectOptions,
  Queue,
  RequestSpec,
  Traits,
  WithdrawOptions,
} from "../../core/contract/engine.ts";
import { ClosedError, ConfigError } from "../../runtime/errors.ts";
import type { Markers } from "../../core/contract/markers.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import { Removals } from "../../core/lease/removals.ts";
import { divergenceError, engineError, isSessionOver } from "./errors.ts";
import { AGAIN, type LockRequest } from "./request.ts";
import type { LockSession } from "./lock-session.ts";
import { MarkerNodes } from "./markers.ts";
import { fairQueue, namesOf, type QueueReader, unfairQueue } from "./inspect.ts";
import { FairRequest } from "./fair-request.ts";
import type { SessionSettings } from "./options.ts";
import { Sessions } from "./sessions.ts";
import { UnfairRequest } from "./unfair-request.ts";
import { watchQueue } from "./wakeups.ts";

/** How often a request may lose its node or session before it is queued. */
const MAX_RESTARTS = 20;

export class ZooKeeperEngine implements Engine {
  readonly traits: Traits;
  readonly clock: Clock;
  readonly markers: Markers = {
    set: (name, ttlMs, client) => this.#inSession((session) => new MarkerNodes(session).set(name, ttlMs, client)),
    get: (name) => this.#inSession((session) => new MarkerNodes(session).get(name)),
    delete: (name) => this.#inSession((session) => new MarkerNodes(session).delete(name)),
  };
  readonly #settings: SessionSettings;
  readonly #alarms: Alarms;
  readonly #sessions: Sessions;
  readonly #reader: QueueReader;
  readonly #requests = new Set<LockRequest>();
  readonly #withdrawals = new Removals();
  /** Cancels the requests that are waiting for a session. */
  readonly #withdrawing = new AbortController();
  #closing: Promise<void> | undefined;

  constructor(settings: SessionSettings) {
    const { clock, fair } = settings;
    this.clock = clock;
    this.traits = withTriggerPoll(traitsOf(fair), settings.triggerPollMs);
    this.#settings = settings;
    this.#alarms = new Alarms(clock);
    this.#sessions = new Sessions(settings, this.#alarms);
    this.#reader = fair ? fairQueue : unfairQueue;
  }

  /** The session that was opened last, for tests. @internal */
  get session(): LockSession | undefined {
    return this.#sessions.latest;
  }

  /** @internal */
  get accepted(): AcceptedRisks | undefined {
    return this.#settings.accepted;
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor/index.ts")).diagnose(this.#settings);
  }

  open(): Promise<void> {
    return this.#sessions.renew();
  }

  /** Rejects if the store fails. The lock manager repeats the request, which then begins a new session. */
  request(spec: RequestSpec, signal?: AbortSignal): Promise<Grant | null> {
    const withdrawals = spec.wait ? undefined : this.#withdrawals.of(spec.name);
    const attempt = this.#request(spec, signal);
    if (withdrawals === undefined) return attempt;
    // The lock may be busy only because of a request that this client has cancelled.
    return attempt.then((grant) => grant ?? unlessAborted(withdrawals, signal).then(() => this.#request(spec, signal)));
  }

  async #request(spec: RequestSpec, signal: AbortSignal | undefined): Promise<Grant | null> {
    let restarts = 0;
    for (;;) {
      if (this.#closing !== undefined) throw new ClosedError();
      signal?.throwIfAborted();
      if (!spec.isInner) this.#withdrawing.signal.throwIfAborted();
      if (spec.wait) spec.progress?.sent();
      const session = this.#sessions.current;
      const request = session && this.#begin(session, spec);
      try {
        const grant = await (request?.grant(signal, this.#withdrawals) ??
          this.#sessions.renew(this.#ending(spec, signal)));
        if (grant !== undefined && grant !== AGAIN) return grant;
        // A burst of requests can fill any number of sessions.
        if (grant === AGAIN && !session?.full) restarts = request?.wasQueued ? 0 : restarts + 1;
        if (grant === AGAIN && restarts >= MAX_RESTARTS)
          throw engineError(divergenceError("the request keeps losing its node or its session"));
      } finally {
        if (request !== undefined) this.#requests.delete(request);
        session?.release();
      }
    }
  }

  async inspect(name: string, options?: InspectOptions): Promise<Queue> {
    return await this.#inSession((session) => this.#reader.inspect(session, name, options?.holdersOnly === true));
  }

  async *names(prefix = ""): AsyncIterable<string> {
    yield* await this.#inSession((session) => namesOf(session, prefix));
  }

  async evict(name: string, token: bigint): Promise<boolean> {
    return await this.#inSession((session) => this.#reader.evict(session, name, token));
  }

  watch(name: string, changed: () => void): () => void {
    return watchQueue(name, changed, {
      clock: this.clock,
      session: () => this.#session(),
      closed: this.#sessions.closed,
    });
  }

  withdraw(reason: ClosedError, { includesInner }: WithdrawOptions = {}): void {
    this.#withdrawing.abort(reason);
    for (const request of this.#requests) if (includesInner || !request.isInner) request.withdraw(reason);
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    for (const request of this.#requests) request.withdraw(new ClosedError());
    await this.#sessions.close();
    this.#alarms.clear();
  }

  #begin(session: LockSession, spec: RequestSpec): LockRequest {
    checkGrace(spec, session);
    const request = this.#settings.fair ? new FairRequest(session, spec) : new UnfairRequest(session, spec);
    this.#requests.add(request);
    session.retain();
    return request;
  }

  /** Aborts when a request must stop waiting for a session. */
  #ending({ isInner }: RequestSpec, signal: AbortSignal | undefined): AbortSignal {
    const signals = [signal, this.#sessions.closed, isInner ? undefined : this.#withdrawing.signal];
    return AbortSignal.any(signals.filter((each) => each !== undefined));
  }

  /** Returns a session whose root has been checked. */
  async #session(): Promise<LockSession> {
    const { latest } = this.#sessions;
    if (latest?.over !== false) await this.#sessions.renew();
    else if (latest.rootState.isCurrent) return latest;
    else await latest.rootState.refresh();
    return await this.#session();
  }

  /** Runs `work` on current data. Retries it in a new session if the current one turns out to have expired. */
  async #inSession<T>(work: (session: LockSession) => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      let session: LockSession | undefined;
      try {
        session = await this.#session();
        await session.catchUp();
        return await work(session);
      } catch (error) {
        if (this.#closing !== undefined) throw new ClosedError();
        if (isSessionOver(error) && attempt === 1) continue;
        throw session === undefined ? engineError(error) : await session.explain(error);
      }
    }
  }
}

function traitsOf(fair: boolean): Traits {
  return {
    engine: "zookeeper",
    fair,
    shared: fair,
    limits: fair,
    weights: fair,
    // A node can neither jump the queue nor outlive its session.
    steal: false,
    minHold: false,
    handOver: false,
    lease: "session",
    wakeups: "push",
    scope: "network",
    survivesRestart: true,
    survivesFailover: true,
    // Servers measure sessions with a monotonic clock.
    survivesClockJump: true,
  };
}

function checkGrace({ graceMs }: RequestSpec, { leaseMs }: LockSession): void {
  if (graceMs <= leaseMs / 2) return;
  throw new ConfigError(`graceMs must be at most half of the session's lease of ${leaseMs} ms; received ${graceMs}`);
}
