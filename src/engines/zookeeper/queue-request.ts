/**
 * A request in a fair queue, the second lock recipe of Apache ZooKeeper's documentation: an ephemeral sequential node for each request.
 * The lowest number has the lock, and each waiter watches only the node that it waits for. One round trip to lock, one event
 * to pass the lock on.
 */
import type { RequestSpec } from "../../core/contract/engine.ts";
import { watched } from "../../core/contract/queue.ts";
import { hasCode, isSessionOver, maybeApplied } from "./errors.ts";
import { SEALED } from "./generations.ts";
import { lockPath } from "./lock-path.ts";
import { AGAIN, LockRequest } from "./lock-request.ts";
import type { LockSession } from "./lock-session.ts";
import type { HeldNode } from "./node-grant.ts";
import { isValid, queueOf } from "./node-name.ts";
import { type NodeChange, NodeWatcher } from "./node-watcher.ts";
import { type NewNode, OwnNodes } from "./own-nodes.ts";

/** How a wait ends: at the front of the queue; busy, and not to wait; or our node has been deleted. */
type WaitEnd = "front" | "busy" | "deleted";

/** Who had so many requests ahead says so when it releases: the request behind it then need not list the queue again. */
const ANNOUNCE_FROM = 2;

export class QueueRequest extends LockRequest {
  readonly #nodes: OwnNodes;
  /** Most requests never wait. */
  #watcher: NodeWatcher | undefined;
  /** How many requests were ahead at first. */
  #ahead = 0;
  /** The first node of the queue: it holds the lock. */
  #firstPath = "";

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
    if (end === "deleted") return AGAIN;
    if (end === "front") return this.#heldNode(node);
    await this.#nodes.remove(node);
    return null;
  }

  protected override wake(): void {
    this.#watcher?.wake();
  }

  protected override cleanUp(): void {
    this.#watcher?.stop();
    this.#nodes.removeAll();
  }

  /** Creates our node. Containers whose counter has ended are sealed, and the next generation is taken. */
  async #enqueue(): Promise<{ node: NewNode; generation: number; sealed: readonly string[] }> {
    const { name } = this.spec;
    const { root, generations } = this.session;
    const sealed: string[] = [];
    for (let generation = generations.of(name); ; generation++) {
      const container = lockPath(root, name, generation);
      const node = await this.#nodes.create(container);
      this.throwIfWithdrawn();
      if (isValid(node.sequence)) return { node, generation, sealed };
      // The marker comes before our node goes and before anything is created in the next generation: so the container stays.
      await this.#seal(container);
      await this.#nodes.remove(node);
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

  /** Waits until a sealed container has no valid request. None can come any more: its counter had ended before we list. */
  async #waitUntilEmpty(container: string, own: NewNode): Promise<WaitEnd> {
    for (;;) {
      const { children } = await this.session.zk.getChildren(container);
      const last = queueOf(children).at(-1);
      if (last === undefined) return "front";
      if (!this.spec.wait) return "busy";
      this.noteHolder(undefined);
      await this.#nextChange([`${container}/${last.name}`], own);
    }
  }

  /** Waits until there is no request left that ours has to wait for. */
  async #waitForFront(own: NewNode): Promise<WaitEnd> {
    const { container, path } = own;
    const name = path.slice(container.length + 1);
    let { children } = own;
    if (children.length === 1 && children[0] === name) return "front";
    for (;;) {
      const queue = queueOf(children);
      const index = queue.findIndex((request) => request.name === name);
      if (index < 0) return "deleted";
      this.#ahead = Math.max(this.#ahead, index);
      const ahead = watched(queue, index).map((position) => `${container}/${queue[position]?.name}`);
      if (ahead.length === 0) return "front";
      if (!this.spec.wait) return "busy";
      const firstPath = `${container}/${queue[0]?.name}`;
      if (firstPath !== this.#firstPath) this.noteHolder(undefined);
      this.#firstPath = firstPath;
      const change = await this.#nextChange(ahead, own);
      const isOurs = queue[index - 1]?.requestId !== undefined;
      if (this.#isNext(change, index, ahead, isOurs)) return "front";
      ({ children } = await this.session.zk.getChildren(container));
      this.throwIfWithdrawn();
    }
  }

  /**
   * Whether our request has the lock after `change`, without another look at the queue. Nobody comes in between, so this is so when
   * only one request was ahead, or when an exclusive holder has released: it said so by its last write (`isOurs`: a write to
   * another library's node means nothing to us), or it belonged to this session.
   */
  #isNext(change: NodeChange, position: number, [ahead = ""]: readonly string[], isOurs: boolean): boolean {
    if (change === "other" || (change === "released" && !isOurs)) return false;
    if (position === 1) return true;
    if (this.spec.mode !== "exclusive") return false;
    return change === "released" || this.session.exclusiveHolders.has(ahead);
  }

  async #nextChange(paths: readonly string[], own: NewNode): Promise<NodeChange> {
    this.#watcher ??= new NodeWatcher(this.session, (path, data) => {
      if (path === this.#firstPath) this.noteHolder(data.toString());
    });
    const change = await this.#watcher.nextChange(paths, own.path);
    this.throwIfWithdrawn();
    return change;
  }

  #heldNode(node: NewNode): HeldNode {
    const { path, czxid } = node;
    const exclusiveHolder = this.spec.mode === "exclusive";
    const announces = exclusiveHolder && this.#ahead >= ANNOUNCE_FROM;
    const remove = (): Promise<void> => (announces ? this.#releaseWithWrite(node) : this.#release(node));
    return { lockName: this.spec.name, path, czxid, exclusiveHolder, remove };
  }

  async #release(node: NewNode): Promise<void> {
    await this.session.zk.delete(node.path);
    this.session.containers.leave(node.container, node.children.length === 1 ? node : undefined);
  }

  /** Writes to the node and removes it, in one transaction: who watches it sees the write, and knows that the holder released. */
  async #releaseWithWrite({ container, path }: NewNode): Promise<void> {
    const { zk, containers } = this.session;
    try {
      await zk.multi([
        { kind: "setData", path, data: "" },
        { kind: "delete", path },
      ]);
    } catch (error) {
      if (hasCode(error, "NO_NODE") || hasCode(error, "CONNECTION_LOSS") || isSessionOver(error)) throw error;
      await zk.delete(path); // we may delete, but not write
    }
    containers.leave(container);
  }
}
