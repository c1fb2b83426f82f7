/** Reads the holders and waiters of a name from the server, and evicts holders. */
import type { Queue, QueueEntry } from "../../core/contract/engine.ts";
import { heldPrefix, type QueueRequest } from "../../core/contract/queue.ts";
import type { NodeData, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { ignore } from "./errors.ts";
import { SEALED } from "./generations.ts";
import { lockPath, nameOf } from "./lock-path.ts";
import { parseClient } from "./request.ts";
import type { LockSession } from "./lock-session.ts";
import { type QueuedRequest, queueOf } from "./node-name.ts";
import { HELD, isWaiting, parseHeldData, releaseOf } from "./unfair-request.ts";

const EXCLUSIVE: QueueRequest = { mode: "exclusive", limit: 1 };

export interface QueueReader {
  inspect(session: LockSession, name: string, holdersOnly: boolean): Promise<Queue>;
  /** Deletes the node that holds `name` with `token`. Returns false if there is none. */
  evict(session: LockSession, name: string, token: bigint): Promise<boolean>;
}

/** Each generation costs one round trip for the listing and one for its nodes. */
export const fairQueue: QueueReader = {
  async inspect(session, name, holdersOnly) {
    const entries: QueueEntry[] = [];
    for (const { container, queue } of await generationsOf(session, name)) {
      const found = await readNodes(session.zk, container, queue, holdersOnly);
      // While an earlier generation has requests, a later one has no holder.
      const held = entries.length === 0 ? heldPrefix(found) : 0;
      for (const [index, { node, ...request }] of found.entries()) {
        entries.push(entryOf(session, request, node, index < held, node.data.toString()));
      }
      if (holdersOnly && entries.length > 0) break;
    }
    return entries;
  },

  async evict(session, name, token) {
    const { zk } = session;
    const first = (await generationsOf(session, name)).find(({ queue }) => queue.length > 0);
    if (first === undefined) return false;
    const held = first.queue.slice(0, heldPrefix(first.queue)).map((request) => `${first.container}/${request.name}`);
    const stats = await Promise.all(held.map((path) => zk.exists(path)));
    const path = held[stats.findIndex((stat) => stat !== null && session.tokenOf(stat.czxid) === token)];
    return path !== undefined && (await hasRemoved(() => zk.delete(path)));
  },
};

/** For `fair: false`. */
export const unfairQueue: QueueReader = {
  async inspect(session, name, holdersOnly) {
    const { zk, root } = session;
    const container = lockPath(root, name);
    const waiting = (await childrenOf(zk, container)).filter(isWaiting);
    const paths = [HELD, ...(holdersOnly ? [] : waiting)].map((child) => `${container}/${child}`);
    const [holder, ...waiters] = await Promise.all(paths.map((path) => read(zk, path)));
    const entries: QueueEntry[] = [];
    if (holder !== undefined)
      entries.push(entryOf(session, EXCLUSIVE, holder, true, parseHeldData(holder.data).client));
    for (const waiter of waiters) {
      if (waiter !== undefined) entries.push(entryOf(session, EXCLUSIVE, waiter, false, waiter.data.toString()));
    }
    return entries;
  },

  async evict(session, name, token) {
    const { zk, root } = session;
    const container = lockPath(root, name);
    const holder = await read(zk, `${container}/${HELD}`);
    if (holder === undefined || session.tokenOf(holder.stat.czxid) !== token) return false;
    const { requestId } = parseHeldData(holder.data);
    return await hasRemoved(() => zk.multi(releaseOf(container, requestId)));
  },
};

/** The names that have a container. Some of them may have no request. */
export async function namesOf({ zk, root }: LockSession, prefix: string): Promise<Set<string>> {
  const names = (await childrenOf(zk, root)).flatMap((child) => nameOf(child) ?? []);
  return new Set(names.filter((name) => name.startsWith(prefix)));
}

/** Reads the nodes that still exist. If a holder has left since the listing, its successor is read instead. */
async function readNodes(
  zk: ZooKeeper,
  container: string,
  queue: readonly QueuedRequest[],
  holdersOnly: boolean,
): Promise<(QueuedRequest & { node: NodeData })[]> {
  const found: (QueuedRequest & { node: NodeData })[] = [];
  const unread = [...queue];
  for (;;) {
    const batch = unread.splice(0, holdersOnly ? heldPrefix([...found, ...unread]) - found.length : Infinity);
    if (batch.length === 0) return found;
    const nodes = await Promise.all(batch.map(({ name }) => read(zk, `${container}/${name}`)));
    for (const [index, request] of batch.entries()) {
      const node = nodes[index];
      if (node !== undefined) found.push({ ...request, node });
    }
  }
}

async function generationsOf(
  { zk, root }: LockSession,
  name: string,
): Promise<{ container: string; queue: QueuedRequest[] }[]> {
  const all: { container: string; queue: QueuedRequest[] }[] = [];
  for (;;) {
    const container = lockPath(root, name, all.length);
    const children = await childrenOf(zk, container);
    all.push({ container, queue: queueOf(children) });
    if (!children.includes(SEALED)) return all;
  }
}

async function childrenOf(zk: ZooKeeper, path: string): Promise<string[]> {
  return (await zk.getChildren(path).catch(ignore("NO_NODE")))?.children ?? [];
}

function read(zk: ZooKeeper, path: string): Promise<NodeData | undefined> {
  return zk.getData(path).catch(ignore("NO_NODE"));
}

async function hasRemoved(remove: () => Promise<unknown>): Promise<boolean> {
  return (await remove().then(() => true, ignore("NO_NODE"))) ?? false;
}

/** `sinceMs` is the time of queueing even for a holder, because the server does not record grants. */
function entryOf(
  session: LockSession,
  { mode, limit, weight }: QueueRequest,
  { stat }: NodeData,
  held: boolean,
  data: string,
): QueueEntry {
  const { value, ...client } = parseClient(data);
  const token = held ? session.tokenOf(stat.czxid) : null;
  const entry: QueueEntry = { mode, limit, weight, token, client, sinceMs: stat.ctimeMs, remainingMs: null };
  return value === undefined ? entry : { ...entry, value };
}
