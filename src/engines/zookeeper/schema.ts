/**
 * The format of a root, recorded in two children that no lock name can collide with. Request nodes are the same in
 * both.
 *
 * - Format 1: `~recipe` is "queue" or "race". A token is the node's czxid.
 * - Format 2: `~locks` is "fair" or "unfair", and its modification time is added to tokens. `~recipe` contains a
 *   notice, which makes format 1 clients refuse to connect.
 *
 * A later format must write other data to `~locks`, which every format 2 client refuses.
 */
import type { NodeData, Watcher, ZooKeeper } from "../../clients/zookeeper/index.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { ignore } from "./errors.ts";
import { childPath } from "./lock-path.ts";

export const FORMAT = 2;
export const LOCKS_NODE = "~locks";
export const RECIPE_NODE = "~recipe";
/** Format 1 clients quote it: "the locks below ROOT are used with …". */
export const UPGRADE_NOTICE = "a newer release of Holdfast";

export interface StoredFormat {
  /** Undefined: the root is not initialized. */
  readonly version: 1 | 2 | undefined;
  readonly locks: NodeData | undefined;
  readonly recipe: string | undefined;
}

/**
 * Throws `ConfigError` for an unknown format, or for the other value of `fair`: the two recipes do not exclude each
 * other.
 */
export async function readFormat(
  zk: ZooKeeper,
  { root, fair }: { readonly root: string; readonly fair: boolean },
  watch?: Watcher,
): Promise<StoredFormat> {
  const path = childPath(root, LOCKS_NODE);
  const [, recipeNode, locks] = await Promise.all([
    // Unlike getData, exists also watches a missing node.
    watch && zk.exists(path, { watch, more: true }),
    zk.getData(childPath(root, RECIPE_NODE), { more: true }).catch(ignore("NO_NODE", "NO_AUTH")),
    zk.getData(path).catch(ignore("NO_NODE")),
  ]);
  const recipe = recipeNode?.data.toString();
  const found = locks?.data.toString() ?? (recipe === UPGRADE_NOTICE ? undefined : recipe);
  if (found === undefined) return { version: undefined, locks, recipe };
  const [fairName, unfairName] = locks === undefined ? ["queue", "race"] : ["fair", "unfair"];
  if (found !== fairName && found !== unfairName) {
    throw new ConfigError(
      `${root} has an unknown format (${JSON.stringify(found.slice(0, 64))}); this release supports format versions 1 to ${FORMAT}. Upgrade Holdfast.`,
    );
  }
  if ((found === fairName) !== fair) {
    throw new ConfigError(
      `all clients of ${root} must use fair: ${!fair}; received ${fair}. Change the option or use another root.`,
    );
  }
  return { version: locks === undefined ? 1 : 2, locks, recipe };
}
