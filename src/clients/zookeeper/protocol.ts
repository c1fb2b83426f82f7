/** Constants of the wire protocol. Source: `ZooDefs.OpCode`, `CreateMode` and `Watcher.Event` of Apache ZooKeeper. */

export const OpCode = {
  create: 1,
  delete: 2,
  exists: 3,
  getData: 4,
  setData: 5,
  getAcl: 6,
  setAcl: 7,
  sync: 9,
  ping: 11,
  /** `getChildren2`, which also returns the stat. */
  getChildren: 12,
  check: 13,
  multi: 14,
  create2: 15,
  removeWatches: 18,
  createContainer: 19,
  createTtl: 21,
  auth: 100,
  setWatches: 101,
  sasl: 102,
  getEphemerals: 103,
  setWatches2: 105,
  addWatch: 106,
  whoAmI: 107,
  closeSession: -11,
  error: -1,
} as const;

/** Reserved request numbers. All other requests are answered in order. */
export const Xid = { notification: -1, ping: -2, auth: -4, setWatches: -8 } as const;
export const LAST_XID: number = 2 ** 31 - 1;

/**
 * The node types. The server deletes a `container` some time after its last child, and a childless `ttl` node after
 * `ttlMs` without a change. TTL nodes require `extendedTypesEnabled`.
 */
export type CreateMode =
  | "persistent"
  | "ephemeral"
  | "persistent-sequential"
  | "ephemeral-sequential"
  | "container"
  | "ttl"
  | "ttl-sequential";

export const CREATE_FLAGS: Readonly<Record<CreateMode, number>> = {
  persistent: 0,
  ephemeral: 1,
  "persistent-sequential": 2,
  "ephemeral-sequential": 3,
  container: 4,
  ttl: 5,
  "ttl-sequential": 6,
};

export const EventType = { created: 1, deleted: 2, dataChanged: 3, childrenChanged: 4 } as const;

/** The kinds of watch that `removeWatches` can remove on the server. */
export const WatchKind = { children: 1, data: 2, any: 3 } as const;

export const AddWatchMode = { persistent: 0, persistentRecursive: 1 } as const;

/** The default `jute.maxbuffer`. A server closes the connection on a larger request. */
export const DEFAULT_MAX_PACKET_BYTES = 1_048_575;
export const DEFAULT_MAX_REPLY_BYTES: number = 64 * 1024 * 1024;

export const PASSWORD_BYTES = 16;
