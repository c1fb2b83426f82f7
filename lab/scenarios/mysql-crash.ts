/** The owner crashes, and no process clears the field. */
import { mysqlServers } from "../servers/mysql.ts";
import type { Scenario } from "../scenario.ts";

export const mysqlCrash: Scenario<"crashMs" | "leaseMs"> = {
  id: "mysql-crash",
  servers: "mysql",
  settings: {
    crashMs: { least: 700, most: 4_000, step: 100, normal: 1_500 },
    leaseMs: { least: 1_000, most: 6_000, step: 100, normal: 3_000 },
  },
  source: "mysql-lock.ts",
  plan: (random, { crashMs }) => ({
    clients: [
      { name: "A", atMs: random.between(200, 500), workMs: 2_000 },
      { name: "B", atMs: random.between(900, 1_300), workMs: 1_500 },
    ],
    faults: [{ kind: "crash", client: "A", atMs: crashMs }],
    untilMs: 12_000,
  }),
  limits: ({ leaseMs }) => ({ freeMs: leaseMs + 100 }),
  setUp: (lock, recording, { leaseMs }) => mysqlServers(lock, recording, { pollMs: 250, leaseMs }),
};
