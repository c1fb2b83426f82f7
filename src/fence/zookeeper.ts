/** A fence in ZooKeeper: a znode stores the latest token, and every transaction checks that znode's version. */
import { ConfigError, EngineUnavailableError, StaleTokenError } from "../runtime/errors.ts";
import type { CreatedNode, TransactionRequest, TransactionResult, ZooKeeper } from "../clients/zookeeper/index.ts";
import { hasCode, ignore } from "../clients/zookeeper/errors.ts";
import { createWithParents } from "../clients/zookeeper/parents.ts";
import { checkKnown } from "../config/known-options.ts";
import {
  checkEpoch,
  checkResource,
  type FenceOptions,
  type Fencing,
  isSame,
  isStale,
  type Mark,
  markOf,
} from "./mark/mark.ts";

export interface ZooKeeperFenceOptions extends FenceOptions {
  /** The parent znode of the marks, created if missing. Default: "/holdfast-fence". */
  root?: string | undefined;
}

export interface ZooKeeperEntry {
  /** An operation for your own `multi`. It fails with BAD_VERSION once a later holder has entered. */
  readonly check: TransactionRequest;
  /** Applies the operations atomically with the check. Rejects with `StaleTokenError` or like `ZooKeeper.multi`. */
  multi(parts: readonly TransactionRequest[]): Promise<TransactionResult[]>;
}

export interface ZooKeeperFence {
  /**
   * Call it once per lock, before the first read. Lower tokens are rejected afterwards. Rejects with `StaleTokenError`,
   * the client's errors, or `EngineUnavailableError` under constant contention. Costs up to two round trips once the
   * mark exists.
   */
  enter(resource: string, fencing: Fencing): Promise<ZooKeeperEntry>;
}

/** The methods that the fence uses on the client. */
export type ZooKeeperTransactions = Pick<ZooKeeper, "create" | "getData" | "setData" | "multi">;

/** Bounds the retries after concurrent updates. */
const TRIES = 100;

class VersionFence implements ZooKeeperFence {
  readonly #client: ZooKeeperTransactions;
  readonly #root: string;
  readonly #epoch: number;

  constructor(client: ZooKeeperTransactions, { root = "/holdfast-fence", epoch = 0 }: ZooKeeperFenceOptions) {
    if (!/^(\/[^/]+)+$/.test(root))
      throw new ConfigError(`root must be an absolute znode path; received ${JSON.stringify(root)}`);
    this.#client = client;
    this.#root = root;
    this.#epoch = checkEpoch(epoch);
  }

  async enter(resource: string, fencing: Fencing): Promise<ZooKeeperEntry> {
    const mark = markOf(fencing, this.#epoch);
    const path = `${this.#root}/${nodeName(resource)}`;
    for (let tries = 0; tries < TRIES; tries++) {
      const version = await this.#attempt(path, resource, mark);
      if (version !== undefined) return this.#entry(path, version, resource, mark);
    }
    throw new EngineUnavailableError(
      `the fence of ${JSON.stringify(resource)} changed concurrently in ${TRIES} consecutive attempts`,
    );
  }

  /** Returns the znode's version once it contains `mark`, or undefined after a concurrent update. */
  async #attempt(path: string, resource: string, mark: Mark): Promise<number | undefined> {
    try {
      const { data, stat } = await this.#client.getData(path);
      const seen = parse(data, path);
      if (isStale(mark, seen)) throw new StaleTokenError(resource, mark.token, seen.token);
      // A lagging server may return an old version, in which case the first transaction's check fails.
      if (isSame(mark, seen)) return stat.version;
      return (await this.#client.setData(path, format(mark), { version: stat.version })).version;
    } catch (error) {
      if (hasCode(error, "BAD_VERSION")) return undefined;
      if (!hasCode(error, "NO_NODE")) throw error;
    }
    return await this.#create(path, mark);
  }

  async #create(path: string, mark: Mark): Promise<number | undefined> {
    const create = (): Promise<CreatedNode | undefined> =>
      this.#client.create(path, format(mark)).catch(ignore("NODE_EXISTS"));
    const created = await create().catch(async (error: unknown) => {
      if (!hasCode(error, "NO_NODE")) throw error;
      await createWithParents(this.#client, this.#root);
      return await create();
    });
    return created?.stat.version;
  }

  #entry(path: string, version: number, resource: string, mark: Mark): ZooKeeperEntry {
    const check: TransactionRequest = { kind: "check", path, version };
    return {
      check,
      multi: async (parts) => {
        try {
          return (await this.#client.multi([check, ...parts])).slice(1);
        } catch (error) {
          const refused = hasCode(error, "BAD_VERSION") && "index" in error && error.index === 0;
          throw refused ? new StaleTokenError(resource, mark.token, undefined, { cause: error }) : error;
        }
      },
    };
  }
}

/** Percent-encoding keeps names distinct, and the dash makes "." and ".." valid. */
function nodeName(resource: string): string {
  checkResource(resource);
  return `-${encodeURIComponent(resource)}`;
}

function format({ epoch, token }: Mark): string {
  return `${epoch}:${token}`;
}

function parse(data: Buffer, path: string): Mark {
  const [, epoch, token] = /^(\d+):(\d+)$/.exec(data.toString()) ?? [];
  if (epoch === undefined || token === undefined)
    throw new ConfigError(`${path} contains data that is not a fence mark. Choose another root.`);
  return { epoch: Number(epoch), token: BigInt(token) };
}

/** Creates a fence that stores its marks in the ensemble it protects. Takes a `holdfast/zookeeper` client. */
export function zookeeperFence(client: ZooKeeperTransactions, options: ZooKeeperFenceOptions = {}): ZooKeeperFence {
  checkKnown(options, ["root", "epoch"]);
  return new VersionFence(client, options);
}
