/** The clock of one Redlock node jumps forward, so its lock expires early and the node votes again. */
import { NODES, nodeName, redlockServers } from "../servers/redlock.ts";
import type { Scenario } from "../scenario.ts";

export const redlockClock: Scenario<"node" | "jumpMs" | "leaseMs"> = {
  id: "redlock-clock",
  servers: "redlock",
  settings: {
    node: { least: 1, most: NODES, step: 1, normal: 3 },
    jumpMs: { least: 100, most: 20_000, step: 100, normal: 10_000 },
    // Longer than the work, because an expiring lease is a separate scenario.
    leaseMs: { least: 4_500, most: 10_000, step: 100, normal: 5_000 },
  },
  source: "redlock.ts",
  plan(random, { node, jumpMs }) {
    const atMs = random.between(1_000, 1_300);
    return {
      clients: [
        { name: "A", atMs: random.between(200, 500), workMs: 4_000 },
        { name: "B", atMs: atMs + random.between(300, 900), workMs: 3_500 },
      ],
      // A reaches nodes 1, 2 and 3 only.
      faults: [
        { kind: "cut", client: "A", server: nodeName(4), atMs: 0, forMs: atMs },
        { kind: "cut", client: "A", server: nodeName(5), atMs: 0, forMs: atMs },
        { kind: "clock", server: nodeName(node), atMs, byMs: jumpMs },
      ],
    };
  },
  setUp: (lock, recording, { leaseMs }) => redlockServers(lock, recording, { leaseMs }),
};
