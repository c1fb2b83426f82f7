/** Dispatches events to a session's watchers, and restores its watches after a reconnect. Paths include the chroot. */
import { queueMicrotask } from "../../runtime/clock.ts";
import { EventType, OpCode, WatchKind, Xid } from "./protocol.ts";
import { requestPacket } from "./frames.ts";
import { type ServerEvent, writePaths } from "./records.ts";

/**
 * - "created", "deleted", "changed", "children": the node, its data or its list of children changed.
 * - "missed": a persistent watch may have missed changes during a reconnect. Read the node again.
 * - "lost": the session has ended, and no more events follow.
 */
export type WatchEventType = "created" | "deleted" | "changed" | "children" | "missed" | "lost";

export interface WatchEvent {
  readonly type: WatchEventType;
  readonly path: string;
}

/**
 * Called once for a one-shot watch, and for every event of a persistent one. A thrown error becomes an uncaught
 * exception.
 */
export type Watcher = (event: WatchEvent) => void;

/**
 * - "data": one-shot, set by getData, or by exists on an existing node.
 * - "exists": one-shot, set by exists on a missing node.
 * - "children": one-shot, set by getChildren.
 * - "persistent", "recursive": active until removed.
 */
export type WatchType = "data" | "exists" | "children" | "persistent" | "recursive";

export const WATCH_TYPES: readonly WatchType[] = ["data", "exists", "children", "persistent", "recursive"];

/** To the server, getData and exists set the same watch. */
export function sharing(type: WatchType): readonly WatchType[] {
  return type === "data" || type === "exists" ? ["data", "exists"] : [type];
}

export function kindOf(type: WatchType): number {
  if (type === "children") return WatchKind.children;
  return type === "data" || type === "exists" ? WatchKind.data : WatchKind.any;
}

export function onSuccess(type: WatchType): (errorCode: number) => WatchType | undefined {
  return (errorCode) => (errorCode === 0 ? type : undefined);
}

const NAMES: Readonly<Record<number, WatchEventType>> = {
  [EventType.created]: "created",
  [EventType.deleted]: "deleted",
  [EventType.dataChanged]: "changed",
  [EventType.childrenChanged]: "children",
};

/** The one-shot watches that an event consumes. A deletion consumes both data and child watches. */
const CONSUMED_BY: Readonly<Record<number, readonly WatchType[]>> = {
  [EventType.created]: ["data", "exists"],
  [EventType.deleted]: ["data", "exists", "children"],
  [EventType.dataChanged]: ["data", "exists"],
  [EventType.childrenChanged]: ["children"],
};

const PERSISTENT = ["persistent", "recursive"] as const;
/** Well below the server's packet limit. The Java client uses the same size. */
const BATCH_BYTES = 128 * 1024;

type Watchers = Map<string, Set<Watcher>>;

export class Watches {
  readonly #byType: Readonly<Record<WatchType, Watchers>> = {
    data: new Map(),
    exists: new Map(),
    children: new Map(),
    persistent: new Map(),
    recursive: new Map(),
  };
  readonly #showPath: (path: string) => string;

  /** `showPath` removes the chroot from a server path. */
  constructor(showPath: (path: string) => string) {
    this.#showPath = showPath;
  }

  add(type: WatchType, path: string, watcher: Watcher): void {
    const watchers = this.#byType[type];
    const set = watchers.get(path);
    if (set === undefined) watchers.set(path, new Set([watcher]));
    else set.add(watcher);
  }

  /** Removes `watcher`, or all watchers if none is given. Returns whether one was registered. */
  remove(type: WatchType, path: string, watcher?: Watcher): boolean {
    const watchers = this.#byType[type];
    const set = watchers.get(path);
    if (set === undefined) return false;
    const found = watcher === undefined || set.delete(watcher);
    if (watcher === undefined || set.size === 0) watchers.delete(path);
    return found;
  }

  has(type: WatchType, path: string): boolean {
    return this.#byType[type].has(path);
  }

  /** The number of pairs of path and watcher. */
  get size(): number {
    let size = 0;
    for (const watchers of Object.values(this.#byType)) for (const set of watchers.values()) size += set.size;
    return size;
  }

  /** Calls each matching watcher once, even if it was registered several times. */
  deliver({ type, path }: ServerEvent): void {
    const name = NAMES[type];
    if (name === undefined) return; // an event type from a newer server
    const matching = new Set<Watcher>();
    for (const kind of CONSUMED_BY[type] ?? []) {
      for (const watcher of this.#byType[kind].get(path) ?? []) matching.add(watcher);
      this.#byType[kind].delete(path);
    }
    for (const watcher of this.#byType.persistent.get(path) ?? []) matching.add(watcher);
    if (name !== "children" && this.#byType.recursive.size > 0) {
      for (const ancestor of selfAndAncestors(path)) {
        for (const watcher of this.#byType.recursive.get(ancestor) ?? []) matching.add(watcher);
      }
    }
    const event = { type: name, path: this.#showPath(path) };
    for (const watcher of matching) notify(watcher, event);
  }

  /**
   * Tells persistent watchers, optionally only those on `path`, to read again. The server does not replay their events.
   */
  deliverMissed(path?: string): void {
    for (const type of PERSISTENT) {
      for (const [candidate, set] of this.#byType[type]) {
        if (path !== undefined && path !== candidate) continue;
        for (const watcher of set) notify(watcher, { type: "missed", path: this.#showPath(candidate) });
      }
    }
  }

  /** Notifies each watcher once per path that the session has ended, and removes all of them. */
  deliverLost(): void {
    const paths: Watchers = new Map();
    for (const watchers of Object.values(this.#byType)) {
      for (const [path, set] of watchers) paths.set(path, new Set([...(paths.get(path) ?? []), ...set]));
      watchers.clear();
    }
    for (const [path, set] of paths) {
      for (const watcher of set) notify(watcher, { type: "lost", path: this.#showPath(path) });
    }
  }

  /**
   * Returns the packets that restore all watches, or those on `path`. The server immediately sends the events that
   * one-shot watches have missed since `lastZxid`.
   */
  resetPackets(lastZxid: bigint, path?: string): Buffer[] {
    const packets: Buffer[] = [];
    let batch = new Batch();
    for (const type of WATCH_TYPES) {
      for (const candidate of path === undefined ? this.#byType[type].keys() : [path]) {
        if (!this.#byType[type].has(candidate)) continue;
        batch.add(type, candidate);
        if (batch.bytes < BATCH_BYTES) continue;
        packets.push(batch.packet(lastZxid));
        batch = new Batch();
      }
    }
    if (batch.bytes > 0) packets.push(batch.packet(lastZxid));
    return packets;
  }
}

class Batch {
  readonly #paths: Record<WatchType, string[]> = { data: [], exists: [], children: [], persistent: [], recursive: [] };
  bytes = 0;

  add(type: WatchType, path: string): void {
    this.#paths[type].push(path);
    this.bytes += 4 + Buffer.byteLength(path);
  }

  packet(lastZxid: bigint): Buffer {
    const { data, exists, children, persistent, recursive } = this.#paths;
    // Servers before 3.6 lack setWatches2, which only persistent watches require.
    const second = persistent.length > 0 || recursive.length > 0;
    return requestPacket(second ? OpCode.setWatches2 : OpCode.setWatches, Xid.setWatches, (writer) => {
      writer.int64(lastZxid);
      for (const paths of [data, exists, children]) writePaths(writer, paths);
      if (second) for (const paths of [persistent, recursive]) writePaths(writer, paths);
    });
  }
}

function* selfAndAncestors(path: string): Generator<string, void, undefined> {
  for (let end = path.length; end > 0; end = path.lastIndexOf("/", end - 1)) yield path.slice(0, end);
  if (path !== "/") yield "/";
}

/** A watcher's error must not interrupt the connection, so it is rethrown as an uncaught exception. */
function notify(watcher: Watcher, event: WatchEvent): void {
  try {
    watcher(event);
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
