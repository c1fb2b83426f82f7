/** One of five Redlock nodes restarts empty while the lock is held. */
import { NODES, nodeName, redlockServers } from "../servers/redlock.ts";
import type { Scenario } from "../scenario.ts";

export const redlockRestart: Scenario<"node" | "restartMs" | "leaseMs"> = {
  id: "redlock-restart",
  servers: "redlock",
  settings: {
    node: { least: 1, most: NODES, step: 1, normal: 3 },
    restartMs: { least: 600, most: 4_000, step: 100, normal: 1_200 },
    // Longer than the work, because an expiring lease is a separate scenario.
    leaseMs: { least: 4_500, most: 10_000, step: 100, normal: 5_000 },
  },
  source: "redlock.ts",
  plan(random, { node, restartMs }) {
    const atMs = restartMs + random.between(-100, 100);
    return {
      clients: [
        { name: "A", atMs: random.between(200, 500), workMs: 4_000 },
        { name: "B", atMs: atMs + random.between(300, 900), workMs: 3_500 },
      ],
      // A reaches nodes 1, 2 and 3 only.
      faults: [
        { kind: "cut", client: "A", server: nodeName(4), atMs: 0, forMs: atMs },
        { kind: "cut", client: "A", server: nodeName(5), atMs: 0, forMs: atMs },
        { kind: "restart", server: nodeName(node), atMs },
      ],
    };
  },
  setUp: (lock, recording, { leaseMs }) => redlockServers(lock, recording, { leaseMs }),
};
