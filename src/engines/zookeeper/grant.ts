/** A lock held by a node of this session. */
import type { Alarm } from "../../runtime/alarms.ts";
import type { Grant, Lease } from "../../core/contract/engine.ts";
import { LockLostError, type LossReason } from "../../runtime/errors.ts";
import { deadlineMs } from "../../core/contract/lease.ts";
import type { WatchEvent } from "../../clients/zookeeper/index.ts";
import { engineError, hasCode, isSessionOver } from "./errors.ts";
import type { LockSession } from "./lock-session.ts";

/** The node is watched only after this delay, which saves a request for short holds. */
const WATCH_AFTER_MS = 50;
const WATCH_RETRY_MS = 1_000;

export interface HeldNode {
  readonly lockName: string;
  /** The lock is held while this node exists. */
  readonly path: string;
  /** The transaction that created the node. */
  readonly czxid: bigint;
  /** Called once, after the release or loss. */
  onEnd?(): void;
  /** Deletes exactly this node. Fails with NO_NODE if it no longer exists. */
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

  /** Confirms both the node and the session. */
  async renew(): Promise<void> {
    if (this.#loss === undefined) {
      try {
        // A lagging follower still has the node after an eviction.
        await this.#session.catchUp();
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

  /** Resolves when the node is deleted or the lease expires. In the latter case, the deletion is still retried. */
  #release(): Promise<void> {
    return new Promise((resolve) => {
      // Sent first, so that the bookkeeping overlaps with the round trip.
      const removed = this.#session.deleteWithRetry(() => this.#node.remove());
      this.#stopWatching();
      const leaseEnd = this.#session.alarms.set(deadlineMs(this.lease()), resolve);
      void removed.then(() => {
        leaseEnd.cancel();
        this.#forget();
        resolve();
      });
    });
  }

  /** Detects an eviction. The watch is set by a read, which also detects a node that was already deleted. */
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
        else if (!isSessionOver(error)) this.#watchIn(WATCH_RETRY_MS);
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
