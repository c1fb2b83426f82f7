/** The holder is paused until its session expires. Its node is deleted, and the next holder overlaps it. */
import type { Scenario } from "../scenario.ts";
import { zookeeperServers } from "../servers/zookeeper.ts";

export const zookeeperPause: Scenario<"pauseMs" | "sessionMs"> = {
  id: "zookeeper-pause",
  servers: "zookeeper",
  settings: {
    pauseMs: { least: 500, most: 8_000, step: 100, normal: 4_000 },
    sessionMs: { least: 1_000, most: 6_000, step: 100, normal: 3_000 },
  },
  source: "zookeeper-queue.ts",
  plan: (random, { pauseMs }) => ({
    clients: [
      { name: "A", atMs: random.between(200, 500), workMs: 2_000 },
      { name: "B", atMs: random.between(900, 1_300), workMs: random.between(2_600, 2_900) },
    ],
    faults: [{ kind: "pause", client: "A", atMs: random.between(1_500, 2_000), forMs: pauseMs }],
  }),
  setUp: (lock, recording, { sessionMs }) => zookeeperServers(lock, recording, { naive: "queue", sessionMs }),
};
