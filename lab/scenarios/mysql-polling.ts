/** Waiters poll the table. Frequent polls load the server, and rare ones notice a free lock late. */
import { mysqlServers } from "../servers/mysql.ts";
import { clientName, type Scenario } from "../scenario.ts";

export const mysqlPolling: Scenario<"pollMs" | "waiters"> = {
  id: "mysql-polling",
  servers: "mysql",
  settings: {
    pollMs: { least: 0, most: 2_000, step: 50, normal: 300 },
    waiters: { least: 1, most: 8, step: 1, normal: 3 },
  },
  source: "mysql-lock.ts",
  plan: (random, { waiters }) => ({
    clients: Array.from({ length: waiters + 1 }, (_, index) => ({
      name: clientName(index),
      atMs: 200 + index * 150 + random.between(0, 100),
      workMs: index === 0 ? 2_000 : 600,
    })),
    faults: [],
  }),
  limits: () => ({ freeMs: 100, pollsPerSecond: 1 }),
  setUp: (lock, recording, { pollMs }) => mysqlServers(lock, recording, { pollMs, leaseMs: 10_000 }),
};
