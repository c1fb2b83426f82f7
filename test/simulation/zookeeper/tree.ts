/** The nodes of a simulated ZooKeeper and the changes that requests make to them. No I/O. */
import type { JuteWriter } from "../../../src/clients/zookeeper/jute.ts";
import { EventType } from "../../../src/clients/zookeeper/protocol.ts";

export interface Node {
  readonly czxid: bigint;
  readonly ctimeMs: number;
  /** The session of an ephemeral node, or 0. */
  readonly owner: bigint;
  readonly isContainer: boolean;
  readonly children: Set<string>;
  data: Buffer;
  version: number;
  mzxid: bigint;
  mtimeMs: number;
  /** The last change of its children. */
  pzxid: bigint;
  /** The counter behind sequential names: how many children were created. */
  created: number;
}

export interface Creation {
  readonly owner: bigint;
  readonly sequential: boolean;
  readonly isContainer: boolean;
  readonly nowMs: number;
}

export interface Change {
  readonly type: number;
  readonly path: string;
}

/** An error code of the protocol. It is not an `Error`, because capturing a stack is slow. */
export class Refusal {
  readonly code: number;

  constructor(code: number) {
    this.code = code;
  }
}

const NO_NODE = -101;
const BAD_VERSION = -103;
const NODE_EXISTS = -110;
const NOT_EMPTY = -111;
const ANY_VERSION = -1;
const SEQUENCE_DIGITS = 10;

export class Tree {
  zxid: bigint = 0n;
  readonly #nodes = new Map<string, Node>();
  readonly #changed: (change: Change) => void;
  #transaction: { readonly changes: Change[]; readonly undo: (() => void)[] } | undefined;

  constructor(changed: (change: Change) => void) {
    this.#changed = changed;
    this.#nodes.set("", this.#newNode(Buffer.alloc(0), { owner: 0n, sequential: false, isContainer: false, nowMs: 0 }));
  }

  /** Throws `Refusal`. */
  get(path: string, version: number = ANY_VERSION): Node {
    const node = this.find(path);
    if (node === undefined) throw new Refusal(NO_NODE);
    if (version !== ANY_VERSION && version !== node.version) throw new Refusal(BAD_VERSION);
    return node;
  }

  find(path: string): Node | undefined {
    return this.#nodes.get(path === "/" ? "" : path);
  }

  /** Applies all changes of `work` under one transaction id, or none if it throws. A failed transaction uses an id too. */
  transact<T>(work: () => T): T {
    if (this.#transaction !== undefined) return work();
    const { changes, undo } = (this.#transaction = { changes: [] as Change[], undo: [] as (() => void)[] });
    this.zxid++;
    try {
      return work();
    } catch (error) {
      changes.length = 0;
      for (const step of undo.toReversed()) step();
      throw error;
    } finally {
      this.#transaction = undefined;
      for (const change of changes) this.#changed(change);
    }
  }

  create(path: string, data: Buffer, how: Creation): string {
    return this.transact(() => {
      const parent = this.get(parentOf(path));
      const full = how.sequential ? `${path}${String(parent.created).padStart(SEQUENCE_DIGITS, "0")}` : path;
      if (this.#nodes.has(full)) throw new Refusal(NODE_EXISTS);
      this.#update(parent, { created: parent.created + 1 });
      this.#replace(full, this.#newNode(data, how));
      return full;
    });
  }

  delete(path: string, version: number = ANY_VERSION): void {
    this.transact(() => {
      if (this.get(path, version).children.size > 0) throw new Refusal(NOT_EMPTY);
      this.#replace(path, undefined);
    });
  }

  setData(path: string, data: Buffer, version: number, nowMs: number): Node {
    return this.transact(() => {
      const node = this.get(path, version);
      this.#update(node, { data, version: node.version + 1, mzxid: this.zxid, mtimeMs: nowMs });
      this.#transaction?.changes.push({ type: EventType.dataChanged, path });
      return node;
    });
  }

  ephemeralsOf(owner: bigint): string[] {
    return [...this.#nodes].filter(([, node]) => node.owner === owner).map(([path]) => path);
  }

  deleteEphemerals(owner: bigint): void {
    this.transact(() => {
      for (const path of this.ephemeralsOf(owner)) this.delete(path);
    });
  }

  /** Deletes the containers whose last child is gone. Their sequence numbers start again at 0. */
  deleteEmptyContainers(): void {
    for (const [path, node] of this.#nodes) {
      if (node.isContainer && node.created > 0 && node.children.size === 0) this.delete(path);
    }
  }

  #update(node: Node, fields: Partial<Node>): void {
    const before = { ...node };
    this.#transaction?.undo.push(() => Object.assign(node, before));
    Object.assign(node, fields);
  }

  #replace(path: string, node: Node | undefined): void {
    const parentPath = parentOf(path);
    const parent = this.get(parentPath);
    const name = path.slice(parentPath.length + 1);
    const put = (value: Node | undefined): unknown =>
      value === undefined
        ? [this.#nodes.delete(path), parent.children.delete(name)]
        : [this.#nodes.set(path, value), parent.children.add(name)];
    const before = this.find(path);
    this.#transaction?.undo.push(() => put(before));
    put(node);
    this.#update(parent, { pzxid: this.zxid });
    this.#transaction?.changes.push(
      { type: node === undefined ? EventType.deleted : EventType.created, path },
      { type: EventType.childrenChanged, path: parentPath },
    );
  }

  #newNode(data: Buffer, { owner, isContainer, nowMs }: Creation): Node {
    const { zxid } = this;
    const stamps = { czxid: zxid, mzxid: zxid, pzxid: zxid, ctimeMs: nowMs, mtimeMs: nowMs };
    return { ...stamps, data, owner, isContainer, children: new Set(), version: 0, created: 0 };
  }
}

export function writeStat(writer: JuteWriter, node: Node): void {
  writer.int64(node.czxid).int64(node.mzxid);
  writer.int64(BigInt(Math.floor(node.ctimeMs))).int64(BigInt(Math.floor(node.mtimeMs)));
  writer.int32(node.version).int32(node.created).int32(0).int64(node.owner);
  writer.int32(node.data.length).int32(node.children.size).int64(node.pzxid);
}

export function parentOf(path: string): string {
  return path.slice(0, path.lastIndexOf("/"));
}
