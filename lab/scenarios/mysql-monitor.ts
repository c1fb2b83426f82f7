/** A monitor frees the locks of crashed owners. When the monitor crashes too, they are never freed. */
import { mysqlServers } from "../servers/mysql.ts";
import type { Scenario } from "../scenario.ts";

export const mysqlMonitor: Scenario<"monitorCrashMs" | "timeoutMs"> = {
  id: "mysql-monitor",
  servers: "mysql",
  settings: {
    monitorCrashMs: { least: 500, most: 8_000, step: 100, normal: 1_000 },
    // Longer than the work, because a short timeout is a separate scenario.
    timeoutMs: { least: 2_000, most: 6_000, step: 100, normal: 3_000 },
  },
  source: "mysql-monitor.ts",
  plan: (random, { monitorCrashMs }) => ({
    clients: [
      { name: "A", atMs: random.between(200, 500), workMs: 2_000 },
      { name: "B", atMs: random.between(900, 1_300), workMs: 1_500 },
    ],
    faults: [
      { kind: "crash", client: "monitor", atMs: monitorCrashMs },
      { kind: "crash", client: "A", atMs: random.between(1_500, 2_000) },
    ],
    untilMs: 12_000,
  }),
  limits: ({ timeoutMs }) => ({ freeMs: timeoutMs + 1_000 }),
  setUp: (lock, recording, { timeoutMs }) =>
    mysqlServers(lock, recording, { pollMs: 250, timeoutMs, leaseMs: timeoutMs }),
};
