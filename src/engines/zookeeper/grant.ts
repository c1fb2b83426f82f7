/** A lock that a node of this session holds. */
import type { Alarm } from "../../runtime/alarms.ts";
import type { Grant, Lease } from "../../core/contract/engine.ts";
import { LockLostError, type LossReason } from "../../runtime/errors.ts";
import { deadlineMs } from "../../core/contract/lease.ts";
import type { WatchEvent } from "../../clients/zookeeper/index.ts";
import { engineError, hasCode, isSessionOver } from "./errors.ts";
import type { LockSession } from "./lock-session.ts";

/** The node is watched once the lock has been held for so long: most locks are released before, and save the request. */
const WATCH_AFTER_MS = 50;
const WATCH_AGAIN_MS = 1_000;

export interface HeldNode {
  readonly lockName: string;
  /** The lock is held as long as this node is there. */
  readonly path: string;
  /** The transaction that created the node. */
  readonly czxid: bigint;
  /** Called once, after the release or loss. */
  onEnd?(): void;
  /** Removes this node and no other; fails with NO_NODE when it is gone. */
  remove(): Promise<unknown>;
}

export class NodeGrant implements Grant {
  readonly token: bigint;
  readonly #session: LockSession;
  readonly #node: HeldNode;
  readonly #stopListening: () => void;
  #watchAlarm: Alarm | undefined;
  #listener: ((reason: LossReason) => void) | undefined;
  #onShortened: (() => void) | undefined;
  #loss: LossReason | undefined;
  #released: Promise<void> | undefined;

  constructor(session: LockSession, node: HeldNode) {
    this.token = session.tokenOf(node.czxid);
    this.#session = session;
    this.#node = node;
    session.retain();
    this.#stopListening = session.listen({
      ended: () => this.#lose("session"),
      shortened: () => this.#onShortened?.(),
    });
    this.#watchIn(WATCH_AFTER_MS);
    if (session.over) this.#lose("session");
  }

  lease(): Lease {
    return this.#session.lease();
  }

  /** One round trip: the answer shows that the node is there and the session alive. */
  async renew(): Promise<void> {
    if (this.#loss === undefined) {
      try {
        if ((await this.#session.zk.exists(this.#node.path))?.czxid !== this.#node.czxid) this.#lose("evicted");
      } catch (error) {
        if (!isSessionOver(error)) throw engineError(error);
        this.#lose("session");
      }
    }
    if (this.#loss !== undefined) throw new LockLostError(this.#node.lockName, this.#loss);
  }

  release(): Promise<void> {
    this.#released ??= this.#loss === undefined ? this.#release() : Promise.resolve();
    return this.#released;
  }

  discard(): Promise<void> {
    return this.release();
  }

  onLoss(listener: (reason: LossReason) => void): void {
    this.#listener = listener;
    if (this.#loss !== undefined) listener(this.#loss);
  }

  onShortened(listener: () => void): void {
    this.#onShortened = listener;
  }

  /** Resolves when the node is gone or the lease is over. In the second case the removal goes on afterwards. */
  #release(): Promise<void> {
    return new Promise((resolve) => {
      // The request is sent first: the rest is done while the server works.
      const removed = this.#session.removeSurely(() => this.#node.remove());
      this.#stopWatching();
      const leaseEnd = this.#session.alarms.set(deadlineMs(this.lease()), resolve);
      void removed.then(() => {
        leaseEnd.cancel();
        this.#forget();
        resolve();
      });
    });
  }

  /** Learns of an eviction. Reading the node sets the watch, so a node that is gone already is noticed as well. */
  #watch(): void {
    if (this.#loss !== undefined || this.#released !== undefined) return;
    const watch = ({ type }: WatchEvent): void => {
      if (type === "deleted") this.#lose("evicted");
      else if (type !== "lost") this.#watch();
    };
    this.#session.zk.getData(this.#node.path, { watch }).then(
      ({ stat }) => {
        if (stat.czxid !== this.#node.czxid) this.#lose("evicted");
      },
      (error: unknown) => {
        if (hasCode(error, "NO_NODE")) this.#lose("evicted");
        else if (!isSessionOver(error)) this.#watchIn(WATCH_AGAIN_MS);
      },
    );
  }

  #watchIn(delayMs: number): void {
    const { clock, alarms } = this.#session;
    this.#watchAlarm = alarms.set(clock.monotonicMs() + delayMs, () => this.#watch());
  }

  #lose(reason: LossReason): void {
    if (this.#loss !== undefined || this.#released !== undefined) return;
    this.#loss = reason;
    this.#stopWatching();
    this.#forget();
    this.#listener?.(reason);
  }

  #stopWatching(): void {
    this.#watchAlarm?.cancel();
    this.#stopListening();
  }

  #forget(): void {
    this.#node.onEnd?.();
    this.#session.release();
  }
}
