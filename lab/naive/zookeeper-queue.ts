/** A naive ZooKeeper lock with sequential nodes. The lowest holds the lock, and each client watches its predecessor. */
import type { ZooKeeper } from "../../src/clients/zookeeper/index.ts";
import type { Lock } from "../increment.ts";

export function zookeeperQueue(zk: ZooKeeper): Lock {
  let own = "";
  return {
    async acquire() {
      own = (await zk.create("/queue/", "", { mode: "ephemeral-sequential" })).path;
      for (;;) {
        const { children } = await zk.getChildren("/queue");
        const before = children.sort()[children.indexOf(own.slice("/queue/".length)) - 1];
        if (before === undefined) return undefined;
        await new Promise<unknown>((deleted) => {
          void zk.exists(`/queue/${before}`, { watch: deleted }).then((node) => node ?? deleted(undefined));
        });
      }
    },
    // The session may have expired by now.
    release: () => zk.delete(own).catch(() => {}),
  };
}
