/** The timeout is shorter than the work, so the monitor frees a lock that its owner still needs. */
import { mysqlServers } from "../servers/mysql.ts";
import type { Scenario } from "../scenario.ts";

export const mysqlTimeout: Scenario<"workMs" | "timeoutMs"> = {
  id: "mysql-timeout",
  servers: "mysql",
  settings: {
    workMs: { least: 500, most: 8_000, step: 100, normal: 4_000 },
    timeoutMs: { least: 1_000, most: 8_000, step: 100, normal: 2_000 },
  },
  source: "mysql-monitor.ts",
  plan: (random, { workMs }) => ({
    clients: [
      { name: "A", atMs: random.between(200, 500), workMs },
      { name: "B", atMs: random.between(900, 1_300), workMs: random.between(1_500, 1_900) },
    ],
    faults: [],
  }),
  setUp: (lock, recording, { timeoutMs }) =>
    mysqlServers(lock, recording, { pollMs: 250, timeoutMs, leaseMs: timeoutMs }),
};
