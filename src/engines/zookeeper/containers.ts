/**
 * The containers of one session: the node below which the requests for a name stand. A container is made when it is missing,
 * remembered when it is left, and removed when it has not been used for a while. The server removes empty containers too,
 * but only some 160 a second.
 */
import type { Clock } from "../../runtime/clock.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { type Acl, SessionExpiredError, type ZooKeeper } from "../../clients/zookeeper/index.ts";
import { hasCode } from "./errors.ts";

/** A node of this session that was the only child of its container. */
export interface OnlyChild {
  readonly sequence: number;
  /** The transaction that created it. */
  readonly czxid: bigint;
}

interface Left {
  readonly atMs: number;
  readonly child: OnlyChild | undefined;
}

const MAX_TRIES = 10;
const REMOVE_AFTER_MS = 10_000;
const MAX_REMEMBERED = 10_000;
/** For each container that is left, at most this many old ones are removed: so removal keeps up with any rate of new names. */
const REMOVED_AT_ONCE = 2;
/** To start a counter again and bring it back to n takes at least n + this many transactions; see `follows`. */
const RESTART_TRANSACTIONS = 5;

export class Containers {
  readonly #zk: ZooKeeper;
  readonly #clock: Clock;
  readonly #acl: Acl | undefined;
  /** Those that this session has left, the oldest first. */
  readonly #left = new Map<string, Left>();

  constructor(zk: ZooKeeper, clock: Clock, acl: Acl | undefined) {
    this.#zk = zk;
    this.#clock = clock;
    this.#acl = acl;
  }

  /**
   * Calls `create`, which fails with NO_NODE when `container` is missing. Then makes the container and calls `create` again:
   * the first time in the same write, after that one by one. When the root itself has been deleted, the session is ended: the
   * next one makes the root again.
   */
  async createIn<T>(container: string, create: () => Promise<T>): Promise<T> {
    for (let tries = 0; ; tries++) {
      try {
        return await create();
      } catch (error) {
        if (!hasCode(error, "NO_NODE")) throw error;
        if (tries === MAX_TRIES)
          throw new EngineUnavailableError(`${container} keeps being deleted by another client`, { cause: error });
        const together = tries === 0;
        const making = this.#zk.create(container, "", { mode: "container", acl: this.#acl, more: together });
        if (together) making.catch(() => {});
        else await making.catch((reason: unknown) => this.#notMade(reason));
      }
    }
  }

  /** Our node in `container` has been removed. `child`: that node, if it was the only one there. */
  leave(container: string, child?: OnlyChild): void {
    const now = this.#clock.monotonicMs();
    this.#left.delete(container);
    this.#left.set(container, { atMs: now, child });
    let removed = 0;
    for (const [path, { atMs }] of this.#left) {
      if (removed === REMOVED_AT_ONCE || (now - atMs < REMOVE_AFTER_MS && this.#left.size <= MAX_REMEMBERED)) return;
      removed++;
      this.#left.delete(path);
      // Fails when somebody has a node there; who comes at the same moment makes the container again.
      this.#zk.delete(path).catch(() => {});
    }
  }

  /**
   * Called before a node is created in `container`. Returns our last node there if it was the only one and the new node may
   * turn out to follow it directly.
   */
  enter(container: string): OnlyChild | undefined {
    const child = this.#left.get(container)?.child;
    this.#left.delete(container);
    return child !== undefined && isRecent(child, this.#zk.lastZxid + 1n) ? child : undefined;
  }

  #notMade(error: unknown): void {
    if (hasCode(error, "NODE_EXISTS")) return;
    if (!hasCode(error, "NO_NODE")) throw error;
    void this.#zk.close();
    throw new SessionExpiredError({ cause: error });
  }
}

/**
 * Whether `next` was created behind `last` with no other node in between, so that it is the only child now: see
 * docs/design/zookeeper.md. An empty container may have been removed and made again, with its counter at 0. But then
 * at least these transactions lie between the two nodes: the removals of `last` and of the container, the creation of the container,
 * and the creation of all numbers up to that of `last`.
 */
export function follows(last: OnlyChild, next: OnlyChild): boolean {
  return next.sequence === last.sequence + 1 && isRecent(last, next.czxid);
}

function isRecent({ sequence, czxid }: OnlyChild, zxid: bigint): boolean {
  return zxid - czxid < BigInt(sequence + RESTART_TRANSACTIONS);
}
