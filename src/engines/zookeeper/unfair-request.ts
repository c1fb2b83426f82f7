/**
 * A request with `fair: false`. All requests race to create the same ephemeral node, and the losers watch it and retry
 * when it is deleted.
 *
 * The holder also creates a node named after its request, and deletes both in one transaction. A late release therefore
 * cannot delete the next holder's lock.
 */
import type { RequestSpec } from "../../core/contract/engine.ts";
import { newRequestId } from "../../core/contract/name.ts";
import type { NodeData, TransactionRequest } from "../../clients/zookeeper/index.ts";
import { divergenceError, hasCode, ignore, maybeApplied } from "./errors.ts";
import { lockPath } from "./lock-path.ts";
import { type AGAIN, clientData, LockRequest } from "./request.ts";
import type { LockSession } from "./lock-session.ts";
import type { HeldNode } from "./grant.ts";
import { NodeWatcher } from "./node-watcher.ts";

/** The contested node. Its data is the holder's request id, a space and the holder's client. */
export const HELD = "held";
const WAITING = /^[\w-]{22}-waiting$/;
const MAX_ATTEMPTS = 20;

export function isWaiting(child: string): boolean {
  return WAITING.test(child);
}

export function parseHeldData(data: Buffer): { requestId: string; client: string } {
  const text = data.toString();
  const space = text.indexOf(" ");
  return { requestId: text.slice(0, Math.max(space, 0)), client: text.slice(space + 1) };
}

/** The transaction that releases the lock only if `requestId` holds it. */
export function releaseOf(container: string, requestId: string): TransactionRequest[] {
  return [
    { kind: "delete", path: `${container}/${requestId}-held` },
    { kind: "delete", path: `${container}/${HELD}` },
  ];
}

export class UnfairRequest extends LockRequest {
  readonly #requestId: string;
  readonly #container: string;
  readonly #heldPath: string;
  /** Exists while the request waits, only so that `query()` can list it. */
  readonly #waitingPath: string;
  readonly #watcher: NodeWatcher;
  #isListed = false;

  constructor(session: LockSession, spec: RequestSpec) {
    super(session, spec);
    this.#requestId = newRequestId(session.clock);
    this.#container = lockPath(session.root, spec.name);
    this.#heldPath = `${this.#container}/${HELD}`;
    this.#waitingPath = `${this.#container}/${this.#requestId}-waiting`;
    this.#watcher = new NodeWatcher(session, {
      nodeRead: (path, data) => {
        if (path.endsWith(`/${HELD}`)) this.reportQueued(parseHeldData(data).client);
      },
    });
  }

  protected override async run(): Promise<HeldNode | null | typeof AGAIN> {
    this.session.containers.enter(this.#container);
    for (;;) {
      const holder = await this.#findHolder();
      if (this.#isOurs(holder)) return this.#heldNode(holder);
      if (!this.spec.wait) return null;
      this.reportQueued(parseHeldData(holder.data).client);
      await this.#listAsWaiting();
      await this.#watcher.nextChange([this.#heldPath], this.#waitingPath);
      this.throwIfWithdrawn();
    }
  }

  protected override wake(): void {
    this.#watcher.wake();
  }

  protected override cleanUp(): void {
    this.#watcher.stop();
    void this.session.deleteWithRetry(() => this.session.zk.multi(releaseOf(this.#container, this.#requestId)));
    if (this.#isListed) void this.session.deleteWithRetry(() => this.session.zk.delete(this.#waitingPath));
  }

  /** Competes until this request or another one holds the lock. A holder can release it before its node is read. */
  async #findHolder(): Promise<NodeData> {
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const holder = await this.session.containers.createIn(this.#container, () => this.#createAndRead());
      this.throwIfWithdrawn();
      if (holder !== undefined) return holder;
    }
    throw divergenceError(`${this.#heldPath} can be neither created nor read`);
  }

  /** Tries to create the node and reads it in the same round trip. Returns undefined if it does not exist. */
  async #createAndRead(): Promise<NodeData | undefined> {
    const { zk, acl } = this.session;
    const data = `${this.#requestId} ${clientData(this.spec)}`;
    const parts: readonly TransactionRequest[] = [
      { kind: "create", path: this.#heldPath, data, mode: "ephemeral", acl },
      { kind: "create", path: `${this.#container}/${this.#requestId}-held`, mode: "ephemeral", acl },
      ...(this.#isListed ? [{ kind: "delete", path: this.#waitingPath } as const] : []),
    ];
    const creating = zk.multi(parts, { more: true });
    const read = (): Promise<NodeData | undefined> => zk.getData(this.#heldPath).catch(ignore("NO_NODE"));
    const reading = read();
    reading.catch(() => {}); // awaited below
    try {
      await creating;
      this.#isListed = false;
    } catch (error) {
      if (maybeApplied(error)) {
        // The new server may not have applied the transaction yet.
        await this.session.catchUp();
        return await read();
      }
      if (!hasCode(error, "NODE_EXISTS")) {
        if (this.#isListed) this.#isListed = (await zk.exists(this.#waitingPath)) !== null;
        throw error;
      }
    }
    return await reading;
  }

  #isOurs({ data, stat }: NodeData): boolean {
    const { id } = this.session.zk.session;
    return parseHeldData(data).requestId === this.#requestId && stat.ephemeralOwner === id;
  }

  #heldNode({ stat }: NodeData): HeldNode {
    this.#watcher.stop();
    const { zk, containers } = this.session;
    const remove = async (): Promise<void> => {
      await zk.multi(releaseOf(this.#container, this.#requestId));
      containers.leave(this.#container);
    };
    return { lockName: this.spec.name, path: this.#heldPath, czxid: stat.czxid, remove };
  }

  async #listAsWaiting(): Promise<void> {
    if (this.#isListed) return;
    const { zk, acl } = this.session;
    try {
      await zk.create(this.#waitingPath, clientData(this.spec), { mode: "ephemeral", acl });
      this.#isListed = true;
    } catch (error) {
      this.#isListed = hasCode(error, "NODE_EXISTS") || maybeApplied(error);
      if (!this.#isListed && !hasCode(error, "NO_NODE")) throw error;
    }
    this.throwIfWithdrawn();
  }
}
