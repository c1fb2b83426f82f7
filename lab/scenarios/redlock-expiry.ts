/** The work outlasts the lease. The Redlock algorithm checks validity only when the lock is acquired. */
import { redlockServers } from "../servers/redlock.ts";
import type { Scenario } from "../scenario.ts";

export const redlockExpiry: Scenario<"workMs" | "leaseMs"> = {
  id: "redlock-expiry",
  servers: "redlock",
  settings: {
    workMs: { least: 500, most: 8_000, step: 100, normal: 4_000 },
    leaseMs: { least: 1_000, most: 8_000, step: 100, normal: 2_000 },
  },
  source: "redlock.ts",
  plan: (random, { workMs }) => ({
    clients: [
      { name: "A", atMs: random.between(200, 500), workMs },
      { name: "B", atMs: random.between(900, 1_300), workMs: random.between(1_500, 1_900) },
    ],
    faults: [],
  }),
  setUp: (lock, recording, { leaseMs }) => redlockServers(lock, recording, { leaseMs }),
};
