/** A database that loses its tables, or gets older ones back, while its clients stay connected. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { aborted, eventually, rejectsWith, within } from "../../../engine-kit/expect.ts";
import type { LockManager } from "../../../src/index.ts";
import { deleteName, loseData } from "../lost-data.ts";
import { clientOn, database, locksOn, newDatabase, warningsOf } from "./database.ts";

const server = database();
const TABLES = ["names", "requests", "losses"];

async function clients(t: TestContext): Promise<LockManager[]> {
  const postgres = await server();
  return await Promise.all(Array.from({ length: 4 }, () => locksOn(t, postgres)));
}

void test("incident 76: the database was made anew: its holder is told, waiters are served, tokens grow", async (t) => {
  const postgres = await server();
  const lose = async () => void (await postgres.query("DROP SCHEMA holdfast CASCADE"));
  await loseData({ clients: await clients(t), prepare: async () => lose });
});

void test("incident 76: an older backup came back: its holder is told, waiters are served, tokens grow", async (t) => {
  const postgres = await server();
  const prepare = async () => {
    await postgres.query("CREATE SCHEMA old");
    for (const table of TABLES) await postgres.query(`CREATE TABLE old.${table} AS TABLE holdfast.${table}`);
    const restore = TABLES.map(
      (table) => `DELETE FROM holdfast.${table}; INSERT INTO holdfast.${table} TABLE old.${table};`,
    );
    return async () => void (await postgres.query(`BEGIN; ${restore.join(" ")} COMMIT`));
  };
  await loseData({ clients: await clients(t), prepare });
});

void test("incident 120: the row of a name was deleted by hand: everybody who waits or comes later is served", async (t) => {
  const postgres = await server();
  await deleteName(await clients(t), async () => void (await postgres.query("DELETE FROM holdfast.names")));
});

for (const [tool, statement] of [
  ["orm", "DROP TABLE holdfast.names, holdfast.requests, holdfast.losses"],
  ["psql", "ALTER TABLE holdfast.names DROP CONSTRAINT names_pkey"],
  ["pg_restore", "DROP SCHEMA holdfast CASCADE"],
] as const) {
  void test(`after ${statement} by ${tool}, the holder is told and no client creates anything`, async (t) => {
    const postgres = await server();
    const url = await newDatabase(postgres);
    const warnings = warningsOf(t);
    const locks = await locksOn(t, postgres, { url }, { ttlMs: 600_000 });
    const lock = await locks.acquire("held");
    const operator = await clientOn(t, `${url}?application_name=${tool}`);
    await operator.query(statement);
    const relations = async () => (await operator.query("SELECT FROM pg_class")).rowCount;
    const before = await relations();
    await rejectsWith("ENGINE_UNAVAILABLE", locks.tryAcquire("other"));
    await within(20_000, "the loss", aborted(lock.signal));
    const newcomer = await locksOn(t, postgres, { url });
    await rejectsWith("ENGINE_UNAVAILABLE", newcomer.tryAcquire("held"));
    assert.equal(await relations(), before);
    assert.ok(warnings.includes("HOLDFAST_TABLES_MISSING"));
  });
}

void test("clients that try only once share the delay after dropped tables, and then recreate them", async (t) => {
  const postgres = await server();
  const url = await newDatabase(postgres);
  const operator = await clientOn(t, url);
  await locksOn(t, postgres, { url });
  for (const round of [1, 2]) {
    const droppedAtMs = performance.now();
    await operator.query("DROP TABLE holdfast.names");
    await eventually(30_000, "recovery", async () => {
      const locks = await locksOn(t, postgres, { url });
      const lock = await locks.tryAcquire("cron", { ttlMs: 1_000 }).catch(() => null);
      await locks.close();
      return lock !== null;
    });
    assert.ok(performance.now() - droppedAtMs >= 990, `round ${round} recovered within the lease`);
  }
});
