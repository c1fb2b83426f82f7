/** The SQLite engine. It has no server, so the faults are other programs that hold its write lock. */
import { readdirSync } from "node:fs";
import { rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { setTimeout as sleep } from "node:timers/promises";
import { temporaryDirectory } from "../../../../servers/exit-cleanup.ts";
import { DEFAULT_TTL_MS, engineFor, type Deployment, type EngineSpec, type Scenario } from "../deployment.ts";
import { product } from "../product.ts";
import type { SeededRandom } from "../random.ts";
import { backupAndRestore, STEADY_MS } from "../procedures.ts";

/** A running client holds the write lock for much less. */
const BLOCKED_MS = 200;

/** Competes with the clients for SQLite's locks. Resolves to whether `sql` has run. */
async function execWithin(database: DatabaseSync, sql: string, timeoutMs: number): Promise<boolean> {
  for (const endMs = performance.now() + timeoutMs; performance.now() < endMs; await sleep(5)) {
    try {
      database.exec(sql);
      return true;
    } catch (error) {
      if (database.isTransaction) database.exec("ROLLBACK");
      if (!(error instanceof Error && error.message.includes("locked"))) throw error;
    }
  }
  return false;
}

export async function sqliteDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const directory = await temporaryDirectory("faults");
  const path = join(directory.path, "locks.db");
  const spec: EngineSpec = { kind: "sqlite", options: { path } };
  const first = engineFor(spec);
  await first.open();
  await first.close();
  let other = new DatabaseSync(path, { timeout: 20 });
  const presences = (): string[] => readdirSync(`${path}-presence`);
  /** If the transaction cannot begin in time, no fault is injected. */
  const hold = async (forMs: number, how: string): Promise<void> => {
    if (!(await execWithin(other, how, forMs))) return;
    await sleep(forMs);
    other.exec("ROLLBACK");
  };
  return {
    engine: "sqlite",
    what: "one file",
    traits: first.traits,
    spec,
    ttlMs: scenario === "maintenance" ? DEFAULT_TTL_MS : 1_500,
    roundingMs: 0,
    faults: [
      { name: "write locks held by others", run: (forMs) => hold(forMs, "BEGIN IMMEDIATE") },
      {
        name: "long readers",
        impact: "none",
        run: (forMs) => hold(forMs, "BEGIN; SELECT count(*) FROM sqlite_schema"),
      },
      {
        name: "write locks acquired repeatedly",
        async run(forMs) {
          for (const endMs = performance.now() + forMs; performance.now() < endMs;) await hold(8, "BEGIN IMMEDIATE");
        },
      },
    ],
    async isBlocked() {
      const probe = new DatabaseSync(path);
      return !(await execWithin(probe, "BEGIN IMMEDIATE; ROLLBACK", BLOCKED_MS).finally(() => probe.close()));
    },
    procedures: [
      { name: "write locks held by others", run: ({ random }) => hold(random.between(500, 4_000), "BEGIN IMMEDIATE") },
      {
        name: "long readers",
        async run(stage) {
          other.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
          await stage.steady(STEADY_MS, 0);
          other.exec("ROLLBACK");
        },
      },
      backupAndRestore(async () => {
        const copy = join(directory.path, "backup.db");
        other.prepare("VACUUM INTO ?").run(copy);
        return async () => {
          other.close();
          for (const suffix of ["-wal", "-shm"]) await rm(path + suffix, { force: true });
          await rename(copy, path);
          other = new DatabaseSync(path, { timeout: 20 });
        };
      }),
    ],
    servers: () => [],
    serving: async () => {},
    leftovers: async () => {
      const rows = other.prepare("SELECT count(*) AS n FROM request WHERE name NOT LIKE '%:%'").get();
      if (rows?.["n"] !== 0) return [`${String(rows?.["n"])} rows of requests`];
      // Only a later connection removes the files of a process that did not close. The clients are still open, so this
      // cannot hide a file that their `close` forgets.
      const locks = await product(".").connect(engineFor(spec));
      await locks.request("last:connection", () => {});
      await locks.close();
      return [];
    },
    remains: async () =>
      presences().map((file) => {
        const row = other.prepare("SELECT * FROM connection WHERE ? IN (presence, socket)").get(file);
        return `the presence file ${file}, ${row === undefined ? "unregistered" : `of ${JSON.stringify(row)}`}`;
      }),
    stop: async () => {
      other.close();
      await directory.remove();
    },
  };
}
