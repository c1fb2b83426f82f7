/**
 * The root of all lock names. A marker below it says which kind of requests everybody uses there, and from which number tokens start.
 * Tokens have to grow even when the servers have lost all data, and with it their transaction numbers. The root is then made
 * again, later than before: so tokens start at the time at which the marker was written.
 */
import { ConfigError } from "../../runtime/errors.ts";
import type { Acl, NodeData, WatchEvent, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { hasCode } from "./errors.ts";

/** A child of the root that no lock name can be. Its data: "fair" or "unfair". */
const MARKER = "~locks";
/**
 * Numbers for one millisecond. The servers use one for each transaction, and 2^32 for each new leader: a marker written anew is ahead
 * of all earlier tokens, unless leaders have changed every second since the last one.
 */
const NUMBERS_PER_MS: bigint = 2n ** 22n;
/** 2020-01-01. Tokens stay below 2^63 until 2089. */
const FIRST_MS = 1_577_836_800_000;

export interface RootOptions {
  readonly root: string;
  readonly acl: Acl | undefined;
  readonly fair: boolean;
}

/** Where the marker of `root` stands. */
export function markerPath(root: string): string {
  return `${root === "/" ? "" : root}/${MARKER}`;
}

/** `found`: the data of the marker. Throws `ConfigError` when the locks there are used with the other value of `fair`. */
export function checkKind(found: string, { root, fair }: RootOptions): void {
  if (found === kindOf(fair)) return;
  const meaning = found === "unfair" ? "fair: false" : found === "fair" ? "fair: true" : JSON.stringify(found);
  throw new ConfigError(`the locks below ${root} are used with ${meaning}; all processes must use the same`);
}

function kindOf(fair: boolean): string {
  return fair ? "fair" : "unfair";
}

/** What an earlier session of the same lock manager knew. */
export interface Known {
  readonly firstToken: bigint;
  /** The last transaction that it had seen. */
  readonly lastZxid: bigint;
}

/** The marker as one session knows it. */
export class Marker {
  readonly #zk: ZooKeeper;
  readonly #options: RootOptions;
  readonly #path: string;
  readonly #kind: string;
  #firstToken = 0n;

  constructor(zk: ZooKeeper, options: RootOptions) {
    this.#zk = zk;
    this.#options = options;
    this.#path = markerPath(options.root);
    this.#kind = kindOf(options.fair);
  }

  /** The number from which tokens start. */
  get firstToken(): bigint {
    return this.#firstToken;
  }

  /**
   * Reads the marker, now and whenever it changes; makes it and the root where they are missing. Rejects with `ConfigError` when the locks
   * there are used with the other value of `fair`: the two kinds do not exclude each other.
   */
  async follow(known?: Known): Promise<void> {
    for (;;) {
      const { data, stat } = await this.#read();
      checkKind(data.toString(), this.#options);
      this.#firstToken = BigInt(Math.max(stat.mtimeMs - FIRST_MS, 0)) * NUMBERS_PER_MS;
      if (known === undefined || this.#zk.lastZxid >= known.lastZxid || this.#firstToken !== known.firstToken) return;
      // An older backup was restored, and transaction numbers are given again. The first session that notices writes the marker.
      await this.#zk.setData(this.#path, this.#kind, { version: stat.version }).catch((error: unknown) => {
        if (!hasCode(error, "BAD_VERSION")) throw error;
      });
    }
  }

  readonly #onChange = ({ type }: WatchEvent): void => {
    if (type !== "lost") this.follow().catch(() => {}); // at worst the next session reads it
  };

  async #read(): Promise<NodeData> {
    const { root, acl } = this.#options;
    try {
      return await this.#zk.getData(this.#path, { watch: this.#onChange });
    } catch (error) {
      if (!hasCode(error, "NO_NODE")) throw error;
    }
    const parts = root.split("/").filter((part) => part !== "");
    for (let depth = 1; depth <= parts.length; depth++) {
      await createIfMissing(this.#zk, `/${parts.slice(0, depth).join("/")}`, "", acl);
    }
    await createIfMissing(this.#zk, this.#path, this.#kind, acl);
    return await this.#zk.getData(this.#path, { watch: this.#onChange });
  }
}

async function createIfMissing(zk: ZooKeeper, path: string, data: string, acl: Acl | undefined): Promise<void> {
  try {
    await zk.create(path, data, { acl });
  } catch (error) {
    // NO_AUTH: we may not create nodes there; the path may exist all the same.
    if (hasCode(error, "NODE_EXISTS") || (hasCode(error, "NO_AUTH") && (await zk.exists(path)) !== null)) return;
    throw error;
  }
}
