/** Nodes grant the lock after the client's timeout, which is why step five releases it on every node. */
import { NODES, nodeName, redlockServers } from "../servers/redlock.ts";
import type { Scenario } from "../scenario.ts";

export const redlockRelease: Scenario<"slowNodes" | "slowMs" | "leaseMs"> = {
  id: "redlock-release",
  servers: "redlock",
  settings: {
    slowNodes: { least: 0, most: NODES, step: 1, normal: 3 },
    slowMs: { least: 0, most: 2_000, step: 50, normal: 400 },
    leaseMs: { least: 1_000, most: 6_000, step: 100, normal: 4_000 },
  },
  source: "redlock.ts",
  plan(random, { slowNodes, slowMs }) {
    const atMs = random.between(200, 500);
    return {
      clients: [
        { name: "A", atMs, workMs: 1_000 },
        { name: "B", atMs: atMs + random.between(600, 900), workMs: 1_000 },
      ],
      faults: Array.from({ length: slowNodes }, (_, index) => ({
        kind: "freeze",
        server: nodeName(NODES - index),
        atMs: atMs - 50,
        forMs: slowMs,
      })),
    };
  },
  // The lock cannot be granted while a majority is slow, or during the backoff between two attempts.
  limits: ({ slowMs }) => ({ freeMs: slowMs + 700 }),
  setUp: (lock, recording, { leaseMs }) => redlockServers(lock, recording, { leaseMs, releases: "granted" }),
};
