/**
 * The zookeeper engine. The way of a lock: `request` takes the current session (sessions.ts) and makes a request in it
 * (queue-request.ts). That creates a node, waits until nobody is ahead (node-watcher.ts), and becomes a grant (node-grant.ts), which lasts
 * until it is released, its node is removed by somebody else, or the session ends.
 */
import { Alarms } from "../../runtime/alarms.ts";
import type { Clock } from "../../runtime/clock.ts";
import type { Engine, Grant, Queue, RequestSpec, Traits } from "../../core/contract/engine.ts";
import { ClosedError, ConfigError, NOT_ANSWERED } from "../../runtime/errors.ts";
import type { Markers } from "../../core/contract/markers.ts";
import type { Finding } from "../../core/diagnostics/finding.ts";
import type { WatchEvent, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { engineError, isSessionOver } from "./errors.ts";
import { lockPath } from "./lock-path.ts";
import { AGAIN, type LockRequest } from "./lock-request.ts";
import type { LockSession } from "./lock-session.ts";
import { MarkerNodes } from "./markers.ts";
import { fairQueue, namesOf, type QueueReader, unfairQueue } from "./queue-reader.ts";
import { QueueRequest } from "./queue-request.ts";
import { type SessionSettings, Sessions } from "./sessions.ts";
import { UnfairRequest } from "./unfair-request.ts";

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
  /** Ends the requests that wait for a session. */
  readonly #withdrawing = new AbortController();
  #closing: Promise<void> | undefined;

  constructor(settings: SessionSettings) {
    const { clock, fair } = settings;
    this.clock = clock;
    this.traits = traitsOf(fair);
    this.#settings = settings;
    this.#alarms = new Alarms(clock);
    this.#sessions = new Sessions(settings, this.#alarms);
    this.#reader = fair ? fairQueue : unfairQueue;
  }

  /** The session that was opened last, for tests. @internal */
  get session(): LockSession | undefined {
    return this.#sessions.latest;
  }

  async diagnose(): Promise<readonly Finding[]> {
    return await (await import("./doctor.ts")).diagnose(this.#settings);
  }

  async open(): Promise<void> {
    try {
      await this.#sessions.renew();
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  async request(spec: RequestSpec, signal?: AbortSignal): Promise<Grant | null> {
    for (;;) {
      if (this.#closing !== undefined) throw new ClosedError();
      signal?.throwIfAborted();
      const { signal: withdrawing } = this.#withdrawing;
      if (!spec.isInner) withdrawing.throwIfAborted();
      if (spec.wait && spec.obstacle !== undefined) spec.obstacle.reason = NOT_ANSWERED;
      const session = this.#sessions.current;
      if (session === undefined) {
        const ending = spec.isInner ? [] : [withdrawing];
        await this.#sessions.renew(AbortSignal.any(signal === undefined ? ending : [signal, ...ending]));
        continue;
      }
      checkGrace(spec, session);
      const grant = await this.#requestIn(session, spec, signal);
      if (grant !== AGAIN) return grant;
    }
  }

  async inspect(name: string): Promise<Queue> {
    return await this.#inSession((session) => this.#reader.inspect(session, name));
  }

  async *names(prefix = ""): AsyncIterable<string> {
    try {
      yield* namesOf(await this.#session(), prefix);
    } catch (error) {
      throw engineError(error);
    }
  }

  async evict(name: string, token: bigint): Promise<boolean> {
    return await this.#inSession((session) => this.#reader.evict(session, name, token));
  }

  /** A persistent watch on the container of the name, set again in each new session; needs ZooKeeper 3.6. */
  watch(name: string, changed: () => void): () => void {
    let stopped = false;
    let watched: { readonly zk: ZooKeeper; readonly path: string } | undefined;
    const watcher = ({ type }: WatchEvent): void => {
      changed();
      if (type === "lost" && !stopped) void set();
    };
    const set = async (): Promise<void> => {
      try {
        const { zk, root, generations } = await this.#session();
        watched = { zk, path: lockPath(root, name, generations.of(name)) };
        await zk.addWatch(watched.path, watcher);
        changed(); // what happened before the watch was set was not seen
      } catch {
        // Then observers are not told, and look now and then.
      }
      if (stopped) unset();
    };
    const unset = (): void => void watched?.zk.removeWatches(watched.path, watcher).catch(() => {});
    void set();
    return () => {
      stopped = true;
      unset();
    };
  }

  withdraw(reason: ClosedError): void {
    this.#withdrawing.abort(reason);
    for (const request of this.#requests) if (!request.isInner) request.withdraw(reason);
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

  async #requestIn(session: LockSession, spec: RequestSpec, signal: AbortSignal | undefined) {
    const request = this.#settings.fair ? new QueueRequest(session, spec) : new UnfairRequest(session, spec);
    this.#requests.add(request);
    session.retain();
    try {
      return await request.grant(signal);
    } finally {
      this.#requests.delete(request);
      session.release();
    }
  }

  /** A session to read with. */
  async #session(): Promise<LockSession> {
    const { latest } = this.#sessions;
    if (latest?.over === false) return latest;
    await this.#sessions.renew();
    return await this.#session();
  }

  /** Retries `work` in a new session if the current one turns out to have expired. */
  async #inSession<T>(work: (session: LockSession) => Promise<T>): Promise<T> {
    try {
      try {
        return await work(await this.#session());
      } catch (error) {
        if (!isSessionOver(error) || this.#closing !== undefined) throw error;
        return await work(await this.#session());
      }
    } catch (error) {
      throw engineError(error);
    }
  }
}

function traitsOf(fair: boolean): Traits {
  return {
    engine: "zookeeper",
    fair,
    shared: fair,
    limits: fair,
    // The node of a request that steals would stand behind those that wait; and no node outlives its session.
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
  throw new ConfigError(`graceMs (${graceMs}) must be at most half of the session's lease, which is ${leaseMs} ms`);
}
