/** Expiry, minimum holds and ownership transfers in SQL, on a server whose clock the test advances. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Successors } from "../../../src/core/lease/successors.ts";
import { mysqlStore } from "../../../src/engines/mysql/index.ts";
import { Queues } from "../../../src/engines/mysql/queues.ts";
import { testTimedModel } from "../timed-model.ts";
import { ask, database, storeOn } from "./database.ts";

const started = database({ clock: true });
let offsetMs = 0;

testTimedModel(async (t) => {
  const server = await started();
  const { mock } = t.mock.method(Queues.prototype, "advance");
  // A release renews its client's first waiter even if another transaction granted it, and then no wake-up says so.
  const leases = new Map();
  const toRenew = Reflect.get(Successors.prototype, "toRenew");
  t.mock.method(Successors.prototype, "toRenew", function (name) {
    const waiter = toRenew.call(this, name);
    if (waiter !== undefined) leases.set(waiter.requestId, waiter.ttlMs);
    return waiter;
  });
  return {
    leases,
    create: () => mysqlStore({ url: server.url, commandTimeoutMs: 60_000, rememberMs: 600_000 }),
    advance: (ms) => server.setClockOffset((offsetMs += ms)),
    // After a weighted renewal, the store advances the queue in the background. If that overlapped the next round, it
    // would grant requests at a moment that the model does not know.
    async settle() {
      await Promise.allSettled(mock.calls.map(({ result }) => result));
      mock.resetCalls();
    },
  };
});

test("every statement that grants increases a token that is ahead of the clock", async (t) => {
  const server = await started();
  const { store } = await storeOn(t, server);
  let last = 2n ** 52n;
  const release = ({ requestId }) => store.release("ahead", requestId, last);
  async function add(terms, client = store) {
    const request = ask("ahead", terms);
    await client.request(request);
    return request;
  }
  async function holding(request) {
    const [{ token }] = await store.renew([request]);
    assert.ok(token > last, `${token} after ${last}`);
    last = token;
    return request;
  }
  await release(await add());
  await server.query(`UPDATE holdfast_names SET last_token = ${last} WHERE name = 'ahead'`);
  await release(await holding(await add()));
  await release(await holding(await add({}, (await storeOn(t, server)).store)));
  const reader = { mode: "shared", limit: Infinity };
  const queue = [await add(), await add(), await add(), await add(reader), await add(reader)];
  for (const request of queue) await release(await holding(request));
  await holding(await add());
  const [thief, taker] = [await holding(await add({ steal: true })), ask("ahead")];
  await store.handOver("ahead", thief.requestId, last, 600_000);
  await store.takeOver(taker, last);
  await holding(taker);
});

test("a repeated steal renews its own lock, even after the record of the steal is deleted", async (t) => {
  const server = await started();
  const { store } = await storeOn(t, server);
  await store.request(ask("stolen once"));
  const thief = ask("stolen once", { steal: true });
  const first = await store.request(thief);
  assert.equal(first.state, "held");
  await server.query("DELETE FROM holdfast_losses WHERE reason = 'steal'");
  assert.deepEqual(await store.request(thief), first);
});

test("a repeated steal that has lost its lock leaves the next holder alone, even after its record is deleted", async (t) => {
  const server = await started();
  const { store } = await storeOn(t, server);
  const thief = ask("stolen twice", { steal: true });
  const holder = ask("stolen twice", { steal: true });
  await store.request(thief);
  await store.request(holder);
  await server.query("DELETE FROM holdfast_losses WHERE reason = 'steal'");
  assert.equal((await store.request(thief)).state, "gone");
  assert.equal((await store.renew([holder]))[0].state, "held");
});
