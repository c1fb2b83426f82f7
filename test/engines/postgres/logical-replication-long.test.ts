/** Holdfast's tables and triggers must not halt the application's logical replication. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { startSubscriber, untilRow } from "../../../servers/postgres-replicas.ts";
import { postgresPrograms, startPostgres } from "../../../servers/postgres.ts";
import { schemaSql } from "../../../src/engines/postgres/index.ts";
import { connect, diagnose } from "../../../src/index.ts";
import { expectFaults } from "../../doctor/expect.ts";
import { locksOn, newDatabase, warningsOf } from "./database.ts";

const ORDERS = "CREATE TABLE orders (id serial PRIMARY KEY);";
const FORMAT_1 = readFileSync(new URL("../../upgrade/fixtures/postgres-a60aa81.dump", import.meta.url), "utf8");
const REFUSAL = {
  code: "CONFIG",
  message: /halt logical replication.*publication feed.*slot subscriber.*first on each subscriber/,
};

async function publisherWith(t: TestContext, schema: string) {
  const publisher = await startPostgres({ settings: { wal_level: "logical" } });
  t.after(() => publisher.stop());
  await publisher.query(`SET ROLE app; ${ORDERS} ${schema}`);
  return publisher;
}

async function replicated(t: TestContext, scope: string, schema = "") {
  const publisher = await publisherWith(t, schema);
  await publisher.query(`CREATE PUBLICATION feed FOR ${scope}`);
  const replica = await startSubscriber(publisher, "feed", ORDERS + schema);
  t.after(() => replica.stop());
  const assertFlowing = async () => {
    const [{ id }] = await publisher.query("INSERT INTO orders DEFAULT VALUES RETURNING id");
    await untilRow(replica.server, `SELECT FROM orders WHERE id = ${Number(id)}`, 10_000);
  };
  /** Writes to each table. */
  const use = async (url = publisher.url) => {
    const locks = await locksOn(t, publisher, { url });
    await Promise.all([1, 2].map(() => locks.request("used", (lock) => lock.renew())));
    const evicted = await locks.acquire("used");
    await locks.evict("used", evicted.token, { graceMs: 0 });
    await evicted.release();
    return locks;
  };
  return { publisher, subscriber: replica.server, replica, assertFlowing, use };
}

test("FOR ALL TABLES: creation is refused, also while the subscriber is down, and the advice works", async (t) => {
  const { publisher, subscriber, assertFlowing, use } = await replicated(t, "ALL TABLES");
  for (const url of [publisher.url, publisher.adminUrl]) await assert.rejects(connect(url), REFUSAL);
  const tables = (await diagnose(publisher.url)).find(({ subject }) => subject === "tables");
  assert.equal(tables?.verdict, "broken");
  await subscriber.kill();
  await assert.rejects(connect(publisher.adminUrl), REFUSAL);
  await subscriber.restart();
  assert.deepEqual(await publisher.query("SELECT FROM pg_namespace WHERE nspname = 'holdfast'"), []);
  await use(await newDatabase(publisher));
  await assertFlowing();

  for (const server of [subscriber, publisher]) await server.query(`SET ROLE app; ${schemaSql()}`);
  await use();
  await assertFlowing();
});

test("TABLES IN SCHEMA: creation is refused only in that schema", async (t) => {
  const { publisher, assertFlowing, use } = await replicated(t, "TABLES IN SCHEMA public");
  await assert.rejects(connect(`${publisher.url}?holdfastSchema=public`), REFUSAL);
  await use();
  await assertFlowing();
});

test("a publication that no subscriber uses does not prevent creation", async (t) => {
  const { publisher, assertFlowing, use } = await replicated(t, "TABLE orders");
  await use(`${publisher.url}?holdfastSchema=first`);
  await publisher.query("CREATE PUBLICATION unused FOR ALL TABLES");
  // Only a role that sees the subscriber's command can tell.
  await assert.rejects(connect(publisher.url), { code: "CONFIG" });
  await publisher.query("GRANT pg_read_all_stats TO app");
  await use();
  await assertFlowing();
});

test("change data capture does not prevent creation", async (t) => {
  const publisher = await publisherWith(t, "");
  await publisher.query("CREATE PUBLICATION feed FOR ALL TABLES");
  const use = async (schema: string) => assert.ok(await (await locksOn(t, publisher, { schema })).tryAcquire("name"));
  await use("without_slot");
  await publisher.query("SELECT pg_create_logical_replication_slot('text', 'test_decoding')");
  await use("other_plugin");
  await publisher.query("SELECT pg_create_logical_replication_slot('stream', 'pgoutput')");
  const options = ["--start", "-S", "stream", "-f", "-", "-o", "proto_version=1", "-o", "publication_names=feed"];
  const consumer = spawn(join(await postgresPrograms(), "pg_recvlogical"), ["-d", publisher.adminUrl, ...options], {
    stdio: "ignore",
  });
  t.after(() => consumer.kill("SIGKILL"));
  await untilRow(publisher, "SELECT FROM pg_stat_replication");
  await use("consumer");
});

test("an idle export slot prevents creation until changeFeeds names it, as the error advises", async (t) => {
  const publisher = await publisherWith(t, "");
  await publisher.query("CREATE PUBLICATION feed FOR ALL TABLES");
  await publisher.query("SELECT pg_create_logical_replication_slot('nightly', 'pgoutput')");
  await assert.rejects(connect(publisher.url), { code: "CONFIG", message: /set changeFeeds=nightly;/ });
  await assert.rejects(connect(`${publisher.url}?changeFeeds=other`), { message: /changeFeeds=other,nightly;/ });
  await assert.rejects(connect(`${publisher.url}?changeFeeds=a%20b`), { message: /names of replication slots/ });
  const url = `${publisher.url}?changeFeeds=nightly`;
  await expectFaults(url, {});
  assert.ok(await (await locksOn(t, publisher, { url })).tryAcquire("name"));
  await expectFaults(publisher.url, { replicas: ["unknown", /add nightly to the option changeFeeds/] });
  await publisher.query("REVOKE SELECT ON pg_replication_slots FROM PUBLIC");
  await assert.rejects(connect(`${url}&holdfastSchema=second`), { message: /set changeFeeds=\*;/ });
  assert.ok(await (await locksOn(t, publisher, { schema: "second", changeFeeds: "*" })).tryAcquire("name"));
});

for (const scope of ["ALL TABLES", "TABLE orders, holdfast.names, holdfast.requests"]) {
  test(`FOR ${scope}: published tables of format 1 are refused until the script has run on both servers`, async (t) => {
    const tables = FORMAT_1.replaceAll(/^INSERT INTO .*$/gm, "");
    const { publisher, subscriber, assertFlowing, use } = await replicated(t, scope, tables);
    await assert.rejects(connect(publisher.url), { code: "CONFIG", message: /version 1.*first on each subscriber/ });
    await assertFlowing();
    for (const server of [subscriber, publisher]) await server.query(`SET ROLE app; ${schemaSql()}`);
    await use();
    await assertFlowing();
  });
}

for (const scope of ["ALL TABLES", "ALL TABLES WITH (publish = 'insert, update, delete')"]) {
  test(`FOR ${scope}: routines are upgraded, and TRUNCATE reserves held names on both servers`, async (t) => {
    const schema = schemaSql().replace(/revision \d+';/, "revision 4';");
    const { publisher, subscriber, assertFlowing, use } = await replicated(t, scope, schema);
    const locks = await use();
    const format = (await diagnose(publisher.url)).find(({ subject }) => subject === "format");
    assert.deepEqual([format?.found, format?.advice], ["format version 2", ""]);
    await locks.acquire("held");
    for (const tables of [
      "holdfast.names",
      "holdfast.requests",
      "holdfast.names, holdfast.requests, holdfast.losses",
      "holdfast.requests, holdfast.names",
    ]) {
      await publisher.query(`TRUNCATE ${tables}`);
      await assertFlowing();
      for (const server of [publisher, subscriber])
        assert.equal(
          (await server.query("SELECT FROM holdfast.names WHERE name = 'held' AND token IS NOT NULL")).length,
          1,
        );
    }
  });
}

test("a live subscriber is refused, and a client deletes none of the publisher's rows", async (t) => {
  const { subscriber, replica, assertFlowing, use } = await replicated(t, "ALL TABLES", schemaSql());
  const warnings = warningsOf(t);
  await (await use()).close();
  await assertFlowing();
  assert.deepEqual(warnings, []);
  await subscriber.query("UPDATE holdfast.names SET lease_ends = now() - interval '1 day'");
  const names = async () => (await subscriber.query("SELECT FROM holdfast.names")).length;
  await assert.rejects(locksOn(t, subscriber), { code: "CONFIG", message: /publisher.*accept=subscription/ });
  assert.deepEqual([warnings, await names()], [[], 1]);
  await replica.promote();
  await subscriber.query(
    `CREATE SUBSCRIPTION unrelated CONNECTION 'host=127.0.0.1 port=${replica.link.port}' PUBLICATION other WITH (connect = false)`,
  );
  await subscriber.query("ALTER SUBSCRIPTION unrelated ENABLE");
  await locksOn(t, subscriber);
  assert.equal(await names(), 0);
});

test("a connected client waits while its server subscribes to the lock tables", async (t) => {
  const { subscriber } = await replicated(t, "ALL TABLES", schemaSql());
  await subscriber.query("ALTER SUBSCRIPTION subscriber DISABLE");
  const locks = await connect(subscriber.url);
  t.after(() => locks.close());
  const attempt = () => locks.request("any", { storeWaitMs: 0 }, () => "granted").catch(String);
  await subscriber.query("ALTER SUBSCRIPTION subscriber ENABLE");
  await eventually(30_000, "the refusal", async () => /EngineUnavailableError.*publisher/.test(await attempt()));
  const waiting = locks.acquire("any");
  await subscriber.query("ALTER SUBSCRIPTION subscriber DISABLE");
  await waiting;
});

test("a holder does not keep its lock by renewing it on a server that has become a subscriber", async (t) => {
  const { subscriber } = await replicated(t, "ALL TABLES", schemaSql());
  await subscriber.query("ALTER SUBSCRIPTION subscriber DISABLE");
  const locks = await connect(subscriber.url);
  t.after(() => locks.close());
  const lock = await locks.acquire("held");
  await subscriber.query("ALTER SUBSCRIPTION subscriber ENABLE");
  const attempt = () => lock.renew().then(() => "renewed", String);
  await eventually(30_000, "the refusal", async () => /EngineUnavailableError.*publisher/.test(await attempt()));
  await subscriber.query("ALTER SUBSCRIPTION subscriber DISABLE");
  await eventually(30_000, "the renewal", async () => (await attempt()) === "renewed");
});
