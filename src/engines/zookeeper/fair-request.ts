/**
 * A request in a FIFO queue, following ZooKeeper's lock recipe. Each request is an ephemeral sequential node, the
 * lowest number holds the lock, and a waiter watches only its predecessors.
 */
import type { RequestSpec } from "../../core/contract/engine.ts";
import { hasCode, isSessionOver, maybeApplied } from "./errors.ts";
import { SEALED } from "./generations.ts";
import { lockPath } from "./lock-path.ts";
import { AGAIN, LockRequest } from "./request.ts";
import type { LockSession } from "./lock-session.ts";
import type { HeldNode } from "./grant.ts";
import { indexOf, isValid, queueOf } from "./node-name.ts";
import { NodeWatcher } from "./node-watcher.ts";
import { type OwnNode, OwnNodes } from "./own-nodes.ts";
import type { WaitEnd } from "./session-queue.ts";

/** A request that had this many predecessors announces its release, so that its successor need not list the queue. */
const ANNOUNCE_FROM = 2;

export class FairRequest extends LockRequest {
  readonly #nodes: OwnNodes;
  #node: OwnNode | undefined;
  /** Only used to wait for a sealed container. */
  #watcher: NodeWatcher | undefined;
  /** The initial number of predecessors. */
  #ahead = 0;

  constructor(session: LockSession, spec: RequestSpec) {
    super(session, spec);
    this.#nodes = new OwnNodes(session, spec);
  }

  protected override async run(): Promise<HeldNode | null | typeof AGAIN> {
    const { node, generation, sealed } = await this.#enqueue();
    let end: WaitEnd = "front";
    for (const container of sealed) if (end === "front") end = await this.#waitUntilEmpty(container, node);
    if (end === "front") {
      this.session.generations.reached(this.spec.name, generation);
      end = await this.#waitForFront(node);
    }
    this.#watcher?.stop();
    if (end === "front") return this.#heldNode(node);
    await this.#nodes.remove();
    this.#nodes.leaveQueues();
    return end === "deleted" ? AGAIN : null;
  }

  protected override wake(): void {
    this.#watcher?.wake();
    this.#node?.queue.endWait(this.#node.request, "busy");
  }

  protected override cleanUp(): void {
    this.#watcher?.stop();
    void this.#nodes.remove();
    this.#nodes.leaveQueues();
  }

  /** Creates the node. A container whose counter has overflowed is sealed, and the next generation is used. */
  async #enqueue(): Promise<{ node: OwnNode; generation: number; sealed: readonly string[] }> {
    const { name } = this.spec;
    const { root, generations } = this.session;
    const sealed: string[] = [];
    for (let generation = generations.of(name); ; generation++) {
      const container = lockPath(root, name, generation);
      const node = await this.#nodes.create(container, () => this.throwIfWithdrawn());
      this.throwIfWithdrawn();
      if (isValid(node.sequence)) return { node, generation, sealed };
      // The marker is created before the node is deleted, so that the server never deletes the empty container.
      await this.#seal(container);
      await this.#nodes.remove();
      this.throwIfWithdrawn();
      sealed.push(container);
    }
  }

  async #seal(container: string): Promise<void> {
    for (;;) {
      try {
        await this.session.zk.create(`${container}/${SEALED}`, "", { acl: this.session.acl });
        return;
      } catch (error) {
        if (hasCode(error, "NODE_EXISTS")) return;
        if (!maybeApplied(error)) throw error;
      }
    }
  }

  /** Waits until a sealed container has no valid request. None can be added, because its counter has overflowed. */
  async #waitUntilEmpty(container: string, own: OwnNode): Promise<WaitEnd> {
    for (;;) {
      const { children } = await this.session.zk.getChildren(container);
      const last = queueOf(children).at(-1);
      if (last === undefined) return "front";
      if (!this.spec.wait) return "busy";
      this.reportQueued(undefined);
      this.throwIfWithdrawn();
      this.#watcher ??= new NodeWatcher(this.session, {
        nodeDeleted: (path) => path === own.path && own.queue.nodeDeleted(path),
      });
      await this.#watcher.nextChange([`${container}/${last.name}`], own.path);
    }
  }

  #waitForFront(own: OwnNode): WaitEnd | Promise<WaitEnd> {
    const { queue } = own;
    const { wait } = this.spec;
    this.throwIfWithdrawn();
    this.#node = own;
    const state = queue.stateOf(own);
    this.#ahead = state === "unlisted" ? Infinity : indexOf(queue.view.requests, own);
    if (state === "front" || state === "deleted") return state;
    // Behind another waiter of this session, the listing is deferred until that one leaves, and then serves many
    // requests.
    if (wait && (state === "busy" || queue.hasWaiters))
      return queue.wait(own, own.path, (data) => this.reportQueued(data));
    // An older view may contain requests that were deleted before this one was made.
    return queue.view.isListedSince(own.mark) ? "busy" : queue.view.list().then(() => this.#waitForFront(own));
  }

  #heldNode(node: OwnNode): HeldNode {
    const { path, czxid, queue } = node;
    const announces = this.spec.mode === "exclusive" && this.#ahead >= ANNOUNCE_FROM;
    const wasAlone = this.#ahead === 0 && queue.view.requests.length === 1;
    const remove = async (): Promise<void> => {
      await (announces ? this.#releaseWithWrite(path) : this.session.zk.delete(path));
      if (queue.users > 1) queue.nodeDeleted(path);
      this.session.containers.leave(
        queue.container,
        wasAlone && queue.users === 1 ? { sequence: node.sequence, czxid } : undefined,
      );
    };
    return { lockName: this.spec.name, path, czxid, remove, onEnd: () => this.#nodes.leaveQueues() };
  }

  /** Writes to the node and deletes it in one transaction, which tells the successor that the holder released it. */
  async #releaseWithWrite(path: string): Promise<void> {
    const { zk } = this.session;
    try {
      await zk.multi([
        { kind: "setData", path, data: "" },
        { kind: "delete", path },
      ]);
    } catch (error) {
      if (hasCode(error, "NO_NODE") || hasCode(error, "CONNECTION_LOSS") || isSessionOver(error)) throw error;
      await zk.delete(path); // the ACL may permit deleting but not writing
    }
  }
}
