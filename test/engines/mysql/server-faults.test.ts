/** Killed and frozen servers, connection limits, killed connections and conflicting transactions. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createConnection } from "mysql2/promise";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { classify, toError } from "../../../src/engines/mysql/errors.ts";
import { eventually, pause, rejection, rejectsWith, within } from "../../../engine-kit/expect.ts";
import { ask, database, deadlocksOf, locksOn, quietStoreOn, rowLockWait, sessionsOf, storeOn } from "./database.ts";

const server = database();

test("a held lock survives a kill of the server, and is still renewed", async (t) => {
  const locks = await locksOn(t, await server(), {}, { ttlMs: 600_000 });
  const lock = await locks.acquire("survivor");
  const waiting = locks.acquire("survivor");
  await eventually(60_000, "the waiter", async () => (await locks.query({ name: "survivor" })).pending.length === 1);
  await (await server()).restart();
  const other = await locksOn(t, await server());
  assert.equal(await other.tryAcquire("survivor"), null);
  assert.ok(lock.isHeld());
  await lock.renew();
  await lock.release();
  await (await within(60_000, "the waiter over the restart", waiting)).release();
});

test("a killed holder connection frees nothing; a killed waiter connection misses nothing", async (t) => {
  const holder = await locksOn(t, await server());
  const waiter = await locksOn(t, await server());
  const lock = await holder.acquire("killed");
  const waiting = waiter.acquire("killed");
  await eventually(60_000, "the waiter's blocked session", async () => {
    return (await sessionsOf(await server())).some((session) => session.doing.includes("GET_LOCK"));
  });
  for (const { id } of await sessionsOf(await server())) await (await server()).query(`KILL ${id}`).catch(() => {});
  await pause(300);
  assert.ok(lock.isHeld());
  assert.equal((await waiter.query({ prefix: "killed" })).pending.length, 1);
  await lock.release();
  await (await within(60_000, "the waiter", waiting)).release();
});

test("a frozen server: commands time out, and work again afterwards", async (t) => {
  const running = await server();
  const { store, clock } = await quietStoreOn(t, running, { commandTimeoutMs: 5_000 });
  running.freeze();
  t.after(() => running.thaw());
  const request = ask("frozen");
  const failed = rejectsWith("ENGINE_UNAVAILABLE", store.request(request));
  await pause(1);
  await clock.advance(5_000);
  await failed;
  running.thaw();
  assert.equal((await store.request(request)).state, "held");
});

test("sessions whose connections were silently dropped are removed from the server", async (t) => {
  const running = await server();
  await eventually(60_000, "no session", async () => (await sessionsOf(running)).length === 0);
  const { store, clock, relay } = await quietStoreOn(t, running, { connections: 1 });
  for (let round = 0; round < 8; round++) {
    await clock.advance(1_000);
    relay.forget("silence");
    const reading = store.inspect("dropped");
    await pause(1);
    await clock.advance(500);
    assert.deepEqual(await reading, []);
    await eventually(60_000, "only the latest sessions", async () => (await sessionsOf(running)).length <= 3);
  }
});

test("a zero-wait request whose reply is lost is recognized as the holder", async (t) => {
  const running = await server();
  const proxy = await startFaultProxy(running.port);
  t.after(() => proxy.close());
  const { store } = await quietStoreOn(t, running, {
    url: running.url.replace(`:${running.port}/`, `:${proxy.port}/`),
  });
  const observer = await storeOn(t, running);
  proxy.set({ toClient: "drop" });
  const answer = store.request(ask("lost reply", { wait: false }));
  await eventually(60_000, "the grant", async () => (await observer.store.inspect("lost reply")).length === 1);
  proxy.reset();
  proxy.set({ toClient: "pass" });
  assert.equal((await answer).state, "held");
});

test("MySQL's idle timeout (error 4031) is a lost connection", () => {
  const error = Object.assign(new Error("disconnected because of inactivity"), { errno: 4031 });
  assert.deepEqual([classify(error), toError(error).code], ["broken", "ENGINE_UNAVAILABLE"]);
});

test("deadlocks and lock timeouts are retried", async (t) => {
  const { store } = await storeOn(t, await server());
  const [first, second] = [ask("deadlock"), ask("deadlock")];
  await store.request(first);
  await store.request(second);
  // Another transaction locks a request and then the name, in the opposite order to a release.
  const dba = await createConnection((await server()).url);
  t.after(() => dba.end());
  const before = await deadlocksOf(await server());
  for (let round = 0; round < 20 && (await deadlocksOf(await server())) === before; round++) {
    await dba.query("START TRANSACTION");
    await dba.query("UPDATE holdfast_requests SET since_us = since_us + 1 WHERE name = 'deadlock'");
    const renewing = store.request(second);
    await rowLockWait(await server());
    // It changes more rows, so the server rolls back Holdfast's transaction.
    await dba.query("UPDATE holdfast_names SET since_us = since_us + 1").catch(() => {});
    await dba.query("COMMIT");
    assert.equal((await within(60_000, "a request in a deadlock", renewing)).state, "pending");
  }
  assert.ok((await deadlocksOf(await server())) > before, "the test made no deadlock");
  await store.withdraw("deadlock", second.requestId);
  await store.withdraw("deadlock", first.requestId);
});

test("a row that another transaction keeps locked causes an error, and leaves no transaction open", async (t) => {
  const { store } = await storeOn(t, await server());
  const impatient = await storeOn(t, await server(), { commandTimeoutMs: 1_500 });
  await store.request(ask("kept"));
  const dba = await createConnection((await server()).url);
  t.after(() => dba.end());
  await dba.query("START TRANSACTION");
  await dba.query("SELECT * FROM holdfast_names WHERE name = 'kept' FOR UPDATE");
  await rejectsWith("ENGINE_UNAVAILABLE", impatient.store.request(ask("kept")));
  await dba.query("ROLLBACK");
  assert.equal((await store.request(ask("kept"))).state, "pending");
});

test("incident 86: when the server accepts no more connections, the open connections serve requests, waiters and renewals", async (t) => {
  const running = await server();
  await running.query("CREATE USER limited@'%' IDENTIFIED BY 'secret'; GRANT ALL ON holdfast.* TO limited@'%'");
  const locks = await locksOn(t, running, { url: running.urlFor("limited", "secret") });
  const held = await locks.acquire("limit held");
  await running.query("ALTER USER limited@'%' ACCOUNT LOCK");
  await rejection(createConnection(running.urlFor("limited", "secret")));
  const other = await (await locksOn(t, running)).acquire("limit 0");
  const work = Array.from({ length: 100 }, (_, index) => locks.request(`limit ${index % 50}`, () => pause(1)));
  await eventually(60_000, "the waiters", async () => (await locks.query({ name: "limit 0" })).pending.length === 2);
  await other.release();
  await Promise.all(work);
  const [session] = await running.query(
    "SELECT id AS id FROM information_schema.processlist WHERE user = 'limited' ORDER BY id",
  );
  await running.query(`KILL ${Number(session["id"])}`);
  await held.renew();
});

test("close ends every connection", async (t) => {
  const locks = await locksOn(t, await server());
  await (await locks.acquire("closing")).release();
  await locks.close();
  await eventually(60_000, "no connection is left", async () => (await sessionsOf(await server())).length === 0);
});
