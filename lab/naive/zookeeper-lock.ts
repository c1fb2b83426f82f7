/** The naive lock on ZooKeeper: everybody tries to create the same node, and watches it while it is there. */
import type { ZooKeeper } from "../../src/clients/zookeeper/index.ts";
import type { Lock } from "../addition.ts";

export function zookeeperLock(zk: ZooKeeper, name: string): Lock {
  const create = (): Promise<boolean> =>
    zk.create("/lock", name, { mode: "ephemeral" }).then(
      () => true,
      () => false, // it is there already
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
    // Its session may be over by now.
    release: () => zk.delete("/lock").catch(() => {}),
  };
}
