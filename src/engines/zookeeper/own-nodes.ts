/** The nodes of one request: created at the end of a queue, found again after a lost reply, removed in the end. */
import type { RequestSpec } from "../../core/contract/engine.ts";
import { newRequestId } from "../../core/contract/name.ts";
import { follows, type OnlyChild } from "./containers.ts";
import { hasCode, maybeApplied } from "./errors.ts";
import { clientData } from "./lock-request.ts";
import type { LockSession } from "./lock-session.ts";
import { namePrefix, parseName } from "./node-name.ts";

export interface OwnNode {
  /** Its container. */
  readonly container: string;
  readonly path: string;
  readonly sequence: number;
  /** The transaction that created the node. */
  readonly czxid: bigint;
}

/** A new node, and all nodes that the container had when it was created. */
export interface NewNode extends OwnNode {
  readonly children: readonly string[];
}

export class OwnNodes {
  readonly #session: LockSession;
  readonly #requestId: string;
  readonly #namePrefix: string;
  readonly #data: string;
  readonly #paths = new Set<string>();
  /** Containers in which a reply was lost: a node may be there. */
  readonly #uncertain = new Set<string>();

  constructor(session: LockSession, spec: RequestSpec) {
    this.#session = session;
    this.#requestId = newRequestId(session.clock);
    this.#namePrefix = namePrefix(this.#requestId, spec);
    this.#data = clientData(spec);
  }

  /** Creates a node in `container`, which is made when it is missing. */
  async create(container: string): Promise<NewNode> {
    const { containers } = this.#session;
    let last = containers.enter(container);
    try {
      return await containers.createIn(container, () => {
        const before = last;
        last = undefined; // in a container that has to be made there is nothing to follow
        return this.#createAndList(container, before);
      });
    } catch (error) {
      if (!maybeApplied(error)) throw error;
      return (await this.#findAfterLostReply(container)) ?? (await this.create(container));
    }
  }

  async remove({ path }: OwnNode): Promise<void> {
    await this.#session.remove(path);
    this.#paths.delete(path);
  }

  /** Removes whatever there may be. */
  removeAll(): void {
    for (const path of this.#paths) void this.#session.remove(path);
    for (const container of this.#uncertain) {
      void this.#session.removeSurely(async () => {
        const { children } = await this.#session.zk.getChildren(container);
        for (const { path } of await this.#ownAmong(container, children)) await this.#session.zk.delete(path);
      });
    }
  }

  /**
   * Both in one write. Where `last` was the only child there is probably nobody now either: the list is then asked for only if
   * the number of our node shows that somebody has come.
   */
  async #createAndList(container: string, last: OnlyChild | undefined): Promise<NewNode> {
    const { zk, acl } = this.#session;
    const more = last === undefined;
    const options = { mode: "ephemeral-sequential", acl, more } as const;
    const creating = zk.create(`${container}/${this.#namePrefix}`, this.#data, options);
    const listing = more ? zk.getChildren(container) : undefined;
    listing?.catch(() => {}); // when the list fails, the creation fails too, and that is awaited first
    const { path, stat } = await creating;
    this.#paths.add(path);
    const name = path.slice(container.length + 1);
    const own = { container, path, sequence: sequenceOf(name), czxid: stat.czxid };
    if (last !== undefined && follows(last, own)) return { ...own, children: [name] };
    const { children } = await (listing ?? zk.getChildren(container));
    return { ...own, children };
  }

  /** Undefined: the request was never applied. The next connection answers behind everything that the lost one has done. */
  async #findAfterLostReply(container: string): Promise<NewNode | undefined> {
    this.#uncertain.add(container);
    let children: string[] = [];
    try {
      ({ children } = await this.#session.zk.getChildren(container));
    } catch (error) {
      if (!hasCode(error, "NO_NODE")) throw error;
    }
    const [own] = await this.#ownAmong(container, children);
    this.#uncertain.delete(container);
    return own === undefined ? undefined : { ...own, children };
  }

  /** A node is ours if it has our request id and belongs to this session. */
  async #ownAmong(container: string, children: readonly string[]): Promise<OwnNode[]> {
    const { zk } = this.#session;
    const own: OwnNode[] = [];
    for (const child of children) {
      if (parseName(child)?.requestId !== this.#requestId) continue;
      const path = `${container}/${child}`;
      const stat = await zk.exists(path);
      if (stat?.ephemeralOwner !== zk.session.id) continue;
      this.#paths.add(path);
      own.push({ container, path, sequence: sequenceOf(child), czxid: stat.czxid });
    }
    return own;
  }
}

function sequenceOf(name: string): number {
  return parseName(name)?.sequence ?? -1;
}
