/** A database that loses its tables, or is restored from a backup, while its clients stay connected. */
import assert from "node:assert/strict";
import { eventually } from "../../../engine-kit/expect.ts";
import { test, type TestContext } from "node:test";
import { schemaSql } from "../../../src/engines/mysql/schema.ts";
import type { LockManager } from "../../../src/index.ts";
import { deleteName, loseData } from "../lost-data.ts";
import { ask, database, locksOn, quietStoreOn } from "./database.ts";

const server = database();
const TABLES = ["holdfast_names", "holdfast_requests", "holdfast_losses"];

async function clients(t: TestContext): Promise<LockManager[]> {
  const mariadb = await server();
  return await Promise.all(Array.from({ length: 4 }, () => locksOn(t, mariadb)));
}

void test("incident 76: after the database is recreated, the holder is notified, waiters are served and tokens increase", async (t) => {
  const mariadb = await server();
  const lose = async () => void (await mariadb.query("DROP DATABASE holdfast; CREATE DATABASE holdfast; USE holdfast"));
  await loseData({ clients: await clients(t), prepare: async () => lose });
});

void test("incident 76: after a backup is restored, the holder is notified, waiters are served and tokens increase", async (t) => {
  const mariadb = await server();
  const prepare = async () => {
    for (const table of TABLES) await mariadb.query(`CREATE TABLE old_${table} AS SELECT * FROM ${table}`);
    const restore = TABLES.map((table) => `DELETE FROM ${table}; INSERT INTO ${table} SELECT * FROM old_${table};`);
    return async () => void (await mariadb.query(`START TRANSACTION; ${restore.join(" ")} COMMIT`));
  };
  await loseData({ clients: await clients(t), prepare });
});

void test("incident 120: after a name's row is deleted manually, waiters and later requests are served", async (t) => {
  const mariadb = await server();
  await deleteName(await clients(t), async () => void (await mariadb.query("DELETE FROM holdfast_names")));
});

for (const dropped of [[...TABLES, "holdfast_schema"], ["holdfast_names"]]) {
  void test(`after DROP TABLE ${dropped.join()}, the client warns and waits one lease before it recreates anything`, async (t) => {
    const mariadb = await server();
    const { store, clock } = await quietStoreOn(t, mariadb);
    const warnings = t.mock.method(process, "emitWarning", () => {});
    const request = () => ask(`dropped ${dropped.length}`, { ttlMs: 20_000, pendingTtlMs: 20_000, wait: false });
    const holder = request();
    await store.request(holder);
    await mariadb.query(`DROP TABLE ${dropped.join()}`);
    assert.equal((await store.renew([holder]))[0].state, "gone");
    assert.equal(warnings.mock.calls[0].arguments[1].code, "HOLDFAST_TABLES_MISSING");
    await clock.advance(19_999);
    await assert.rejects(store.request(request()), { code: "ENGINE_UNAVAILABLE" });
    assert.deepEqual(await mariadb.query("SHOW TABLES LIKE 'holdfast_names'"), []);
    await clock.advance(1);
    assert.equal((await store.request(request())).state, "held");
  });
}

void test("a holder's next poll notices tables that an administrator has recreated", async (t) => {
  const mariadb = await server();
  const { store, clock, checked } = await quietStoreOn(t, mariadb);
  const holder = ask("recreated");
  await store.request(holder);
  await mariadb.query(`DROP TABLE ${TABLES.join()}, holdfast_schema`);
  await mariadb.query(schemaSql());
  await clock.advance(500);
  await eventually(60_000, "the hint", () => checked.includes(holder.requestId));
});

for (const statement of [
  `DROP TABLE ${TABLES.join()}, holdfast_schema`,
  "DROP TABLE holdfast_requests",
  "TRUNCATE holdfast_names",
  "TRUNCATE holdfast_requests",
]) {
  void test(`after ${statement}, a new client waits one lease for a paused holder`, async (t) => {
    const mariadb = await server();
    t.mock.method(process, "emitWarning", () => {});
    const paused = await quietStoreOn(t, mariadb);
    const held = await paused.store.request(ask(statement));
    await paused.store.request(ask(statement));
    await mariadb.query(statement);
    const { store, clock } = await quietStoreOn(t, mariadb);
    await assert.rejects(store.request(ask(statement, { wait: false })), { code: "ENGINE_UNAVAILABLE" });
    await clock.advance(600_000);
    assert.ok((await store.request(ask(statement, { wait: false }))).token > held.token);
  });
}

void test("a client delays newcomers for one lease after losing a lock, and not once it is idle", async (t) => {
  const mariadb = await server();
  t.mock.method(process, "emitWarning", () => {});
  const { store, clock } = await quietStoreOn(t, mariadb);
  const holder = ask("idle", { ttlMs: 20_000 });
  await store.request(holder);
  await mariadb.query(`DROP TABLE ${TABLES.join()}, holdfast_schema`);
  assert.match((await store.renew([holder]))[0].detail, /tables were dropped/);
  await clock.advance(19_000);
  await assert.rejects((await locksOn(t, mariadb)).tryAcquire("idle"), { code: "ENGINE_UNAVAILABLE" });
  await clock.advance(1_000);
  await eventually(60_000, "a start without delay", async () =>
    (await locksOn(t, mariadb)).tryAcquire("idle").then(Boolean, () => false),
  );
});

void test("a reader is granted although the previous holder stopped between the two steps of its release", async (t) => {
  const mariadb = await server();
  const { store } = await quietStoreOn(t, mariadb);
  const reader = ask("half released", { mode: "shared", limit: Infinity });
  await store.request(ask(reader.name));
  await store.request(reader);
  await mariadb.query("DELETE FROM holdfast_requests WHERE name = ? AND token IS NOT NULL", [reader.name]);
  assert.equal((await store.renew([reader]))[0].state, "held");
});
