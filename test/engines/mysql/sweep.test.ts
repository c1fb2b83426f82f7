/** The sweep of unused names yields to the application's requests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { within } from "../../../engine-kit/expect.ts";
import { Queues } from "../../../src/engines/mysql/queues.ts";
import { ask, database, locksOn, storeOn } from "./database.ts";

const DEAD_QUEUES = 100;
const server = database();

test("a request does not wait until the sweep has removed every dead queue", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running);
  const names = Array.from({ length: DEAD_QUEUES }, (_, index) => `dead ${index}`);
  await Promise.all([...names, ...names].map((name) => store.request(ask(name))));
  await store.close();
  await running.query("UPDATE holdfast_requests SET expires_us = 1");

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
