/** The sweep of unused names runs concurrently with the application's requests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, within } from "../../../engine-kit/expect.ts";
import { Queues } from "../../../src/engines/mysql/queues.ts";
import { ask, database, locksOn, openTransaction, storeOn } from "./database.ts";

const DEAD_QUEUES = 100;
const server = database();

async function withDeadQueues(t) {
  const running = await server();
  const { store } = await storeOn(t, running);
  const names = Array.from({ length: DEAD_QUEUES }, (_, index) => `dead ${index}`);
  await Promise.all([...names, ...names].map((name) => store.request(ask(name))));
  await store.close();
  await running.query("UPDATE holdfast_requests SET expires_us = 1");
  return running;
}

test("a request does not wait until the sweep has removed every dead queue", async (t) => {
  const running = await withDeadQueues(t);
  const [started, finished] = [Promise.withResolvers(), Promise.withResolvers()];
  const advance = Reflect.get(Queues.prototype, "advance");
  let removed = 0;
  t.mock.method(Queues.prototype, "advance", async function (...args) {
    started.resolve();
    await advance.apply(this, args);
    if (++removed === DEAD_QUEUES) finished.resolve();
  });
  const locks = await locksOn(t, running, { connections: 1 });
  await within(60_000, "the start of the sweep", started.promise);
  await locks.acquire("free");
  assert.ok(removed < DEAD_QUEUES, "the request waited for the whole sweep");
  await within(60_000, "the end of the sweep", finished.promise);
});

test("a name that is used during the sweep keeps its last token", async (t) => {
  const running = await server();
  const user = await locksOn(t, running);
  await withDeadQueues(t);
  const advance = Reflect.get(Queues.prototype, "advance");
  let token;
  t.mock.method(Queues.prototype, "advance", async function (name, ...rest) {
    await advance.call(this, name, ...rest);
    if (name === "dead 0") token ??= await user.request(name, (lock) => lock.token);
  });
  await storeOn(t, running);
  const rows = await running.query(
    "SELECT CAST(last_token AS CHAR) AS token FROM holdfast_names WHERE name = 'dead 0'",
  );
  assert.deepEqual(rows, [{ token: String(token) }]);
});

test("a locked row does not keep the sweep from the other dead queues", async (t) => {
  const running = await withDeadQueues(t);
  await openTransaction(t, running, "SELECT name FROM holdfast_names WHERE name = 'dead 0' FOR UPDATE");
  await locksOn(t, running);
  const queues = () => running.query("SELECT DISTINCT name FROM holdfast_requests");
  await eventually(30_000, "only the locked queue is left", async () => (await queues()).length === 1);
});
