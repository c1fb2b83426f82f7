/** The store on its own: priorities, bounds, command counts and ownership transfer. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startReplicatedRedis } from "../../../servers/redis-topologies.ts";
import { CallQueue, MAX_WEIGHT_IN_FLIGHT, MAX_WEIGHT_QUEUED, PRIORITY } from "../../../src/clients/redis/call-queue.ts";
import { MAX_MARKER_TTL_MS } from "../../../src/core/contract/markers.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { incident, locksOn, requestFor, scriptCalls, server, storeOn } from "./stage.ts";

for (const minReplicas of [0, 1]) {
  test(`a holder's renewal overtakes a burst of requests (minReplicas ${minReplicas})`, async (t) => {
    const group = await startReplicatedRedis(minReplicas);
    t.after(() => group.stop());
    const store = await storeOn(t, group.master.url, { minReplicas, replicaTimeoutMs: 60_000 });
    const holder = requestFor("held", "holder");
    await store.request(holder);
    await store.renew([holder]);
    const burst = Array.from({ length: 5_000 }, (_, n) => store.request(requestFor(`name ${n}`, `id ${n}`)));
    let answered = 0;
    for (const each of burst) void each.then(() => answered++);
    await store.renew([holder]);
    assert.ok(answered <= 2 * MAX_WEIGHT_IN_FLIGHT + 100, `${answered} requests were answered first`);
    await Promise.all(burst);
  });
}

test("a full queue refuses requests, accepts renewals and returns them first", () => {
  const queue = new CallQueue();
  const refused = [];
  const add = (id, priority, weight) => queue.add({ id, priority, weight, reject: () => refused.push(id) });
  add("burst", PRIORITY.normal, MAX_WEIGHT_QUEUED);
  add("one more", PRIORITY.normal, 1);
  add("waiter", PRIORITY.high, 1);
  add("holder", PRIORITY.urgent, 1);
  assert.deepEqual(refused, ["one more"]);
  assert.deepEqual(
    queue.takeWindow(MAX_WEIGHT_IN_FLIGHT).map(({ id }) => id),
    ["holder"],
  );
  assert.deepEqual(
    queue.take().map(({ id }) => id),
    ["waiter", "burst"],
  );
});

test("an overwritten key does not fail the other renewals of its batch", async (t) => {
  const redis = await server(t);
  const store = await storeOn(t, redis.url);
  const requests = ["a", "b", "c"].map((name) => requestFor(name, name));
  await Promise.all(requests.map((request) => store.request(request)));
  await redis.command("SET", "holdfast:{b}", "something else");
  assert.deepEqual(
    (await store.renew(requests)).map(({ state }) => state),
    ["held", "busy", "held"],
  );
});

test("an evicted holder cannot hand over, and its grace period continues", async (t) => {
  const store = await storeOn(t, (await server(t)).url);
  const { token } = await store.request(requestFor("name", "holder"));
  await store.evict("name", token, 600_000);
  assert.equal(await store.handOver("name", "holder", token, 600_000), false);
  assert.equal((await store.request(requestFor("name", "other", { wait: false }))).state, "busy");
});

test("a minimum hold of 40 days survives a restart, and its key then expires", async (t) => {
  const redis = await server(t, { durable: true, clock: true });
  const store = await storeOn(t, redis.url);
  await store.request(requestFor("name", "holder", { minHoldMs: MAX_MARKER_TTL_MS }));
  await store.release("name", "holder");
  await redis.restart();
  await redis.setClockOffset(MAX_MARKER_TTL_MS - 600_000);
  assert.equal((await store.inspect("name")).length, 1);
  await redis.setClockOffset(MAX_MARKER_TTL_MS + 7_200_000);
  assert.equal(await redis.command("EXISTS", "holdfast:{name}"), 0);
});

test(
  "query() of 200 names runs four scripts after the check for a replica",
  incident(async (t) => {
    const redis = await server(t);
    const locks = await locksOn(t, redis, { clock: new ManualClock() });
    await Promise.all(Array.from({ length: 200 }, (_, n) => locks.acquire(`name ${n}`)));
    await locks.query({ name: "load the script" });
    const before = await scriptCalls(redis);
    assert.equal((await locks.query()).held.length, 200);
    assert.equal((await scriptCalls(redis)) - before, 1 + 4);
  }),
);

test("shared holders come, renew and go without reading the whole queue", async (t) => {
  const redis = await server(t, { privileges: "-hgetall" });
  const store = await storeOn(t, redis.url);
  const readers = Array.from({ length: 300 }, (_, n) =>
    requestFor("name", `id ${n}`, { mode: "shared", limit: Infinity }),
  );
  await Promise.all(readers.map((reader) => store.request(reader)));
  assert.ok((await store.renew(readers)).every(({ state }) => state === "held"));
  await Promise.all(readers.map(({ requestId }) => store.release("name", requestId)));
  assert.deepEqual(await store.inspect("name"), []);
});

async function commandCounts(redis, work) {
  await redis.command("CONFIG", "RESETSTAT");
  await work();
  const stats = String(await redis.command("INFO", "commandstats"));
  return Object.fromEntries([...stats.matchAll(/cmdstat_(\w+):calls=(\d+)/g)].map(([, name, calls]) => [name, +calls]));
}

test("leader() does not read the candidates", async (t) => {
  const redis = await server(t);
  const locks = await locksOn(t, redis.url);
  const election = locks.election("name");
  const terms = [election.campaign(), election.campaign(), election.campaign()];
  for (const pending of terms) {
    const term = await pending;
    const counts = await commandCounts(redis, async () => assert.equal((await election.leader()).token, term.token));
    assert.equal(counts.hgetall, undefined);
    await term.release();
  }
});

for (const query of [
  "client=builtin",
  "client=builtin&keyPrefix=holdfast-app:",
  "client=ioredis",
  "client=ioredis&keyPrefix=holdfast-app:",
  "client=redis&keyPrefix=holdfast-app:",
]) {
  test(
    `query() runs no script on released names (${query})`,
    incident(async (t) => {
      const redis = await server(t);
      const locks = await locksOn(t, `${redis.url}?${query}`);
      await Promise.all(Array.from({ length: 3_000 }, (_, n) => locks.request(`released ${n}`, () => {})));
      const held = [await locks.acquire("alone"), await locks.acquire("queued")];
      locks.acquire("queued").catch(() => {});
      const counts = await commandCounts(redis, async () => {
        const names = (await locks.query()).held.map(({ name }) => name);
        assert.deepEqual(
          names.sort(),
          held.map(({ name }) => name),
        );
      });
      assert.ok(counts.mget < 20, `${counts.mget} MGET commands`);
    }),
  );
}
