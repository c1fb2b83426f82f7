/** All waiters watch the same node, so each release wakes all of them although only one gets the lock. */
import { clientName, type Scenario } from "../scenario.ts";
import { zookeeperServers } from "../servers/zookeeper.ts";

export const zookeeperHerd: Scenario<"waiters"> = {
  id: "zookeeper-herd",
  servers: "zookeeper",
  settings: { waiters: { least: 1, most: 15, step: 1, normal: 7 } },
  source: "zookeeper-lock.ts",
  plan: (random, { waiters }) => ({
    clients: Array.from({ length: waiters + 1 }, (_, index) => ({
      name: clientName(index),
      atMs: 200 + index * 60 + random.between(0, 50),
      workMs: index === 0 ? 200 + waiters * 60 : 300,
    })),
    faults: [],
  }),
  limits: () => ({ woken: 1 }),
  setUp: (lock, recording) => zookeeperServers(lock, recording, { naive: "one node", sessionMs: 10_000 }),
};
