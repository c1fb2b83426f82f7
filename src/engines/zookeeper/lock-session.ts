/** One ZooKeeper session as the locks see it: its lease, its end, and the removals that could not be made yet. */
import type { Alarms } from "../../runtime/alarms.ts";
import { type Clock, instant } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import type { Lease } from "../../core/contract/engine.ts";
import { remainingMs } from "../../core/contract/lease.ts";
import type { Acl, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { Containers } from "./containers.ts";
import { engineError, hasCode, isSessionOver, maybeApplied } from "./errors.ts";
import { Generations } from "./generations.ts";
import type { RootState } from "./root.ts";
import { SessionQueue } from "./session-queue.ts";

export interface LockSessionOptions {
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly root: string;
  readonly acl: Acl | undefined;
  /** How much earlier than its time-out the session may end although a server still answers. */
  readonly syncLimitMs: number;
  readonly rootState: RootState;
}

/** A session with less left than this for the paths of its nodes gets no new requests. Far more than one path can take. */
const LEAST_PATH_BYTES = 64 * 1024;
const RETRY_REMOVAL_MS = 250;

export class LockSession {
  readonly zk: ZooKeeper;
  readonly clock: Clock;
  readonly alarms: Alarms;
  readonly root: string;
  readonly acl: Acl | undefined;
  readonly rootState: RootState;
  /** For how long after an answered request no server can have ended the session. */
  readonly leaseMs: number;
  readonly containers: Containers;
  readonly generations: Generations = new Generations();
  readonly #queues = new Map<string, SessionQueue>();
  readonly #endListeners = new Set<() => void>();
  /** Removals that have to wait for a connection. */
  #removals: (() => Promise<unknown>)[] = [];
  /** Requests and grants that live in this session. */
  #users = 0;
  #retired = false;

  constructor(zk: ZooKeeper, { clock, alarms, root, acl, syncLimitMs, rootState }: LockSessionOptions) {
    this.zk = zk;
    this.clock = clock;
    this.alarms = alarms;
    this.root = root;
    this.acl = acl;
    this.leaseMs = zk.sessionTimeoutMs - syncLimitMs;
    this.containers = new Containers(zk, clock, acl);
    this.rootState = rootState;
    zk.onState((state) => {
      if (state === "connected") for (const remove of this.#removals.splice(0)) void this.removeSurely(remove);
      if (!this.over) return;
      const listeners = [...this.#endListeners];
      this.#endListeners.clear();
      for (const listener of listeners) listener();
    });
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

  /** Calls `listener` once, when the session ends. Returns what takes the listener away. */
  onEnd(listener: () => void): () => void {
    this.#endListeners.add(listener);
    return () => this.#endListeners.delete(listener);
  }

  /** The state that this session's requests share for `container`. It is kept until all of them have called `leaveQueue`. */
  enterQueue(container: string): SessionQueue {
    const queue = this.#queues.get(container) ?? new SessionQueue(this, container);
    if (queue.users++ === 0) this.#queues.set(container, queue);
    return queue;
  }

  leaveQueue(queue: SessionQueue): void {
    if (--queue.users === 0) this.#queues.delete(queue.container);
    queue.dropUnneededFeed();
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

  #closeIfUnused(): void {
    if (this.#retired && this.#users === 0) void this.zk.close();
  }
}
