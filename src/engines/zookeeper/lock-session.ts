/** One ZooKeeper session as the locks see it: its lease, its end, and the removals that could not be made yet. */
import type { Alarms } from "../../runtime/alarms.ts";
import { type Clock, instant } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Lease } from "../../core/contract/engine.ts";
import { remainingMs } from "../../core/contract/lease.ts";
import type { Acl, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { Containers } from "./containers.ts";
import { temporaryConditionOf } from "../../runtime/temporary-condition.ts";
import { engineError, hasCode, isSessionOver, maybeApplied } from "./errors.ts";
import { Generations } from "./generations.ts";
import type { RootState } from "./root.ts";
import { SessionQueue } from "./session-queue.ts";

export interface LockSessionOptions {
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly root: string;
  readonly acl: Acl | undefined;
  readonly rootState: RootState;
}

/** A session with less left than this for the paths of its nodes gets no new requests. Far more than one path can take. */
const LEAST_PATH_BYTES = 64 * 1024;
const RETRY_REMOVAL_MS = 250;
const MAX_BARRIER_ATTEMPTS = 4;

export interface SessionListener {
  ended(): void;
  /** The lease has become shorter. */
  shortened?(): void;
}

export class LockSession {
  readonly zk: ZooKeeper;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly root: string;
  readonly acl: Acl | undefined;
  readonly rootState: RootState;
  readonly containers: Containers;
  readonly generations: Generations = new Generations();
  readonly #queues = new Map<string, SessionQueue>();
  readonly #listeners = new Set<SessionListener>();
  #barrier: Promise<void> | undefined;
  /** Removals that have to wait for a connection. */
  #removals: (() => Promise<unknown>)[] = [];
  /** Requests and grants that live in this session. */
  #users = 0;
  #retired = false;

  constructor(zk: ZooKeeper, { clock, alarms, root, acl, rootState }: LockSessionOptions) {
    this.zk = zk;
    this.clock = clock;
    this.alarms = alarms;
    this.root = root;
    this.acl = acl;
    this.containers = new Containers(zk, clock, acl);
    this.rootState = rootState;
    zk.onState((state) => {
      if (state === "connected") for (const remove of this.#removals.splice(0)) void this.removeSurely(remove);
      if (!this.over) return;
      for (const listener of this.#listeners) listener.ended();
      this.#listeners.clear();
    });
    zk.onShortened(() => {
      for (const listener of this.#listeners) listener.shortened?.();
    });
  }

  /** How long the session lasts after an acknowledged request. It can decrease at a reconnect. */
  get leaseMs(): number {
    return this.zk.sessionTimeoutMs - this.zk.syncLimitMs;
  }

  get over(): boolean {
    return this.zk.state === "expired" || this.zk.state === "closed";
  }

  /** It has so many nodes that the next requests need another session. */
  get full(): boolean {
    return this.zk.ephemeralBytesLeft < LEAST_PATH_BYTES;
  }

  /** The lease of every lock of this session: pings renew them all. */
  lease(): Lease {
    return { from: this.zk.confirmedAt, ttlMs: this.leaseMs };
  }

  remainingMs(): number {
    return remainingMs(this.lease(), instant(this.clock));
  }

  /** The token of the lock that a node holds. `czxid`: the transaction that created the node. */
  tokenOf(czxid: bigint): bigint {
    return this.rootState.tokenOffset + czxid;
  }

  /** Returns a function that removes the listener. */
  listen(listener: SessionListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Resolves once reads reflect every earlier write of any client. In an ensemble it commits a transaction that changes
   * nothing, because a deposed leader answers `sync` without a quorum. Callers in the same turn share it.
   */
  catchUp(): Promise<void> {
    return (this.#barrier ??= Promise.resolve().then(() => this.#passBarrier()));
  }

  /** Like `engineError`, but reports a denied operation as a rejected login if the root has become inaccessible too. */
  async explain(error: unknown): Promise<unknown> {
    try {
      if (hasCode(error, "NO_AUTH")) await this.rootState.refresh();
    } catch (rootError) {
      if (temporaryConditionOf(rootError) !== undefined) return rootError;
    }
    return engineError(error);
  }

  /** The state that this session's requests share for `container`. It is kept until all of them have called `leaveQueue`. */
  enterQueue(container: string): SessionQueue {
    const queue = this.#queues.get(container) ?? new SessionQueue(this, container);
    if (queue.users++ === 0) this.#queues.set(container, queue);
    return queue;
  }

  leaveQueue(queue: SessionQueue): void {
    if (--queue.users === 0) this.#queues.delete(queue.container);
  }

  /** A request or a grant begins to use the session. */
  retain(): void {
    this.#users++;
  }

  /** It does not need the session any more. */
  release(): void {
    this.#users--;
    this.#closeIfUnused();
  }

  /** Another session has taken its place: it is closed when its last lock has been released. */
  retire(): void {
    this.#retired = true;
    this.#closeIfUnused();
  }

  /** Deletes the node `path`; see `removeSurely`. */
  remove(path: string): Promise<void> {
    return this.removeSurely(() => this.zk.delete(path));
  }

  /**
   * Calls `remove`, which fails with NO_NODE when there is nothing to remove, until the server has confirmed it or the session is
   * over. Resolves then, or when no server could be reached for as long as a lease lasts: the removal is then repeated
   * with the next connection. Never rejects.
   */
  async removeSurely(remove: () => Promise<unknown>): Promise<void> {
    for (;;) {
      try {
        await remove();
        return;
      } catch (error) {
        if (hasCode(error, "NO_NODE") || isSessionOver(error)) return;
        if (maybeApplied(error)) continue; // the next request waits for the next connection
        if (hasCode(error, "CONNECTION_LOSS")) this.#removals.push(remove);
        // A node that is left behind blocks its queue for as long as the session lives.
        else if (engineError(error) instanceof EngineUnavailableError) {
          this.alarms.set(this.clock.monotonicMs() + RETRY_REMOVAL_MS, () => void this.removeSurely(remove));
        }
        return;
      }
    }
  }

  async #passBarrier(): Promise<void> {
    this.#barrier = undefined;
    if (this.zk.syncLimitMs === 0) return await this.zk.sync(this.root);
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.zk.check(this.root, -1);
      } catch (error) {
        // A failed transaction is committed by a quorum as well.
        if (hasCode(error, "NO_NODE") || hasCode(error, "NO_AUTH")) return;
        if (!maybeApplied(error) || attempt === MAX_BARRIER_ATTEMPTS) throw error;
      }
    }
  }

  #closeIfUnused(): void {
    if (this.#retired && this.#users === 0) void this.zk.close();
  }
}
