/** Creates a node together with its missing ancestors. */
import { type Acl, OPEN_ACL } from "./acl.ts";
import type { ZooKeeper } from "./client.ts";
import { hasCode, ignore } from "./errors.ts";

/**
 * Creates an empty persistent node, unless it exists. Missing ancestors are open to everyone, because other accounts
 * create their own nodes there. ACLs are not inherited, so `path` stays protected.
 */
export async function createWithParents(zk: Pick<ZooKeeper, "create">, path: string, acl?: Acl): Promise<void> {
  const create = (): Promise<unknown> => zk.create(path, "", { acl }).catch(ignore("NODE_EXISTS"));
  try {
    await create();
  } catch (error) {
    const parent = path.slice(0, path.lastIndexOf("/"));
    if (!hasCode(error, "NO_NODE") || parent === "") throw error;
    await createWithParents(zk, parent, OPEN_ACL);
    await create();
  }
}
