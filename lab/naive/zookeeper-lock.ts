/** A naive ZooKeeper lock: every client tries to create the same node, and watches it while it exists. */
import type { ZooKeeper } from "../../src/clients/zookeeper/index.ts";
import type { Lock } from "../increment.ts";

export function zookeeperLock(zk: ZooKeeper, name: string): Lock {
  const create = (): Promise<boolean> =>
    zk.create("/lock", name, { mode: "ephemeral" }).then(
      () => true,
      () => false, // the node exists
    );
  return {
    async acquire() {
      while (!(await create())) {
        await new Promise<unknown>((deleted) => {
          void zk.exists("/lock", { watch: deleted }).then((node) => node ?? deleted(undefined));
        });
      }
      return undefined;
    },
    // The session may have expired by now.
    release: () => zk.delete("/lock").catch(() => {}),
  };
}
