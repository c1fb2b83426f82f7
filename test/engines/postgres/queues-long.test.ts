/** The cost of long queues, counted in buffers and rows, and the isolation of names from each other. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { diagnose } from "../../../src/index.ts";
import { checkBlockedRows } from "../../clients/sql/blocked-rows.ts";
import { leaseRequest } from "../store-model.ts";
import { clientOn, database, locksOn, storeOn } from "./database.ts";
import { checkLargeQueue } from "./large-queue.ts";

const server = database({ settings: { shared_preload_libraries: "pg_stat_statements", autovacuum: "off" } });
const LONG = { ttlMs: 600_000, pendingTtlMs: 600_000 };
const READER = { ...LONG, mode: "shared", limit: Infinity } as const;

async function costOf(work: () => Promise<unknown>, schema = "holdfast") {
  const running = await server();
  await running.query("CREATE EXTENSION IF NOT EXISTS pg_stat_statements; SELECT pg_stat_statements_reset()");
  await work();
  const [row] = await running.query(`
    SELECT sum(calls) AS calls, sum(shared_blks_hit + shared_blks_read) AS buffers FROM pg_stat_statements
    WHERE userid = 'app'::regrole AND query ~ '${schema}"?[.]' AND query NOT LIKE '%sweep%'`);
  return { calls: Number(row?.["calls"]), buffers: Number(row?.["buffers"]) };
}

test("the summary follows the queue rule", async (t) => {
  const { store } = await storeOn(t, await server());
  for (const seed of [1, 2]) await checkLargeQueue(store, seed);
});

test("a holder that expires among many frees its permit", async (t) => {
  const { store } = await storeOn(t, await server());
  const permit = (changes = {}) => leaseRequest("permits", { ...READER, limit: 20, ...changes });
  for (let n = 0; n < 20; n++) await store.request(permit(n === 15 ? { ttlMs: 300, pendingTtlMs: 300 } : {}));
  const waiters = [permit(), permit()];
  for (const waiter of waiters) await store.request(waiter);
  await eventually(20_000, "the grant", async () => (await store.renew(waiters))[0]?.state === "held");
  assert.equal((await store.renew(waiters))[1]?.state, "pending");
});

for (const [kind, changes] of Object.entries({ readers: READER, waiters: LONG })) {
  test(`the cost of an operation does not depend on the number of ${kind}`, async (t) => {
    const { store } = await storeOn(t, await server(), { connections: 1 });
    const costs = [];
    for (const count of [100, 2_000]) {
      await Promise.all(Array.from({ length: count }, () => store.request(leaseRequest(kind, changes))));
      const { buffers } = await costOf(async () => {
        for (let n = 0; n < 40; n++) {
          const request = leaseRequest(kind, changes);
          await store.request(request);
          await store.renew([request]);
          await store.withdraw(kind, request.requestId);
        }
      });
      costs.push(buffers);
    }
    assert.ok(Number(costs[1]) < 2 * Number(costs[0]), costs.join());
  });
}

test("reading the holders does not read the waiters", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running, { connections: 1, schema: "observed" });
  const inspect = () => store.inspect("a", { holdersOnly: true });
  // A plan that is cached now would scan the table.
  await running.query("VACUUM ANALYZE observed.requests");
  for (let n = 0; n < 6; n++) await Promise.all(Array.from({ length: 20 }, inspect));
  for (const changes of [READER, READER, LONG]) await store.request(leaseRequest("a", changes));
  await running.query(`INSERT INTO observed.requests (name, position, shared, max_holders, lease_ends, since, details)
    SELECT name, position + n, shared, max_holders, lease_ends, since, details
    FROM observed.requests, generate_series(1, 5000) AS n WHERE token IS NULL`);
  const { buffers } = await costOf(async () => assert.equal((await inspect()).length, 2), "observed");
  assert.ok(buffers > 0 && buffers < 30, `${buffers} buffers`);
});

test("6,000 names are listed in two round trips", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running, { schema: "listed" });
  await running.query(`INSERT INTO listed.names (name, last_token, token, lease_ends)
    SELECT n::text::bytea, 1, 1, 'infinity' FROM generate_series(1, 6000) AS n`);
  const list = async () => assert.equal(new Set(await Array.fromAsync(store.names(""))).size, 6_000);
  const { calls } = await costOf(list, "listed");
  // Each of the two may be sent again if the server is slow.
  assert.ok(calls >= 2 && calls <= 4, String(calls));
});

test("a long transaction does not raise the cost of a lock, and doctor reports it", async (t) => {
  const running = await server();
  const locks = await locksOn(t, running, { connections: 1 });
  await (await clientOn(t, running.adminUrl)).query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
  const work = async () => {
    for (let n = 0; n < 100; n++) await Promise.all([1, 2].map(() => locks.request("hot", () => {})));
  };
  const costs = [];
  for (let round = 0; round < 4; round++) costs.push((await costOf(work)).buffers);
  assert.ok(Number(costs[3]) < 1.5 * Number(costs[0]), costs.join());
  assert.ok((await diagnose(running.url)).some(({ found }) => found.includes("long transaction")));
});

test("concurrent calls share a round trip", async (t) => {
  const { store } = await storeOn(t, await server());
  const requests = Array.from({ length: 200 }, (_, n) =>
    leaseRequest(`batch ${n}`, { ...LONG, wait: false, value: String(n) }),
  );
  const { calls } = await costOf(async () => {
    await Promise.all(requests.map((request) => store.request(request)));
    const queues = await Promise.all(requests.map(({ name }) => store.inspect(name)));
    assert.deepEqual(
      queues.map(([holder]) => holder?.value),
      requests.map(({ value }) => value),
    );
    await Promise.all(requests.map(({ name, requestId }) => store.withdraw(name, requestId)));
  });
  // Each of the three may be sent again if the server is slow.
  assert.ok(calls >= 3 && calls <= 6, String(calls));
});

test("a blocked row affects neither renewals nor requests for other names", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running, { commandTimeoutMs: 60_000 });
  const requests = ["a", "b", "c", "c"].map((name) => leaseRequest(name, LONG));
  for (const request of requests) await store.request(request);
  const operator = await clientOn(t, running.url);
  await operator.query(`BEGIN; SELECT FROM holdfast.names WHERE name = 'b' FOR SHARE;
    SELECT FROM holdfast.requests WHERE name = 'c' AND token IS NULL FOR UPDATE`);
  const [blocked, free] = ["b", "d"].map((name) => store.request(leaseRequest(name)));
  assert.deepEqual(
    (await store.renew(requests)).map(({ state }) => state),
    ["held", "busy", "held", "busy"],
  );
  assert.equal((await free)?.state, "held");
  await operator.query("COMMIT");
  assert.equal((await blocked)?.state, "pending");
});

test("many blocked rows delay a free name by a bounded number of lock timeouts", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running, { commandTimeoutMs: 60_000 });
  const operator = await clientOn(t, running.url);
  const timeoutsInLog = () => running.output().split("due to lock timeout").length;
  const before = timeoutsInLog();
  await checkBlockedRows(store, {
    lockRows: async () => {
      await operator.query("BEGIN; SELECT FROM holdfast.names WHERE name LIKE 'blocked%' FOR UPDATE");
      return () => operator.query("COMMIT");
    },
    lockTimeouts: () => timeoutsInLog() - before,
  });
});

test("an expired waiter in the middle of a queue does not make the others poll", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running);
  const requests = [0, 1, 2, 3].map(() => leaseRequest("middle", LONG));
  for (const request of requests) await store.request(request);
  await running.query(`UPDATE holdfast.requests SET lease_ends = now() WHERE request_id = '${requests[2]?.requestId}'`);
  const [answer] = await store.renew(requests.slice(3));
  assert.ok(answer?.state === "pending" && Number(answer.recheckMs) > 60_000);
});

test("an evicted holder cannot transfer the lock or end its grace period that way", async (t) => {
  const { store } = await storeOn(t, await server());
  for (const name of ["alone", "with a waiter"]) {
    const request = leaseRequest(name, LONG);
    const answer = await store.request(request);
    assert.ok(answer.state === "held");
    if (name !== "alone") await store.request(leaseRequest(name));
    await store.evict(name, answer.token, 600_000);
    assert.equal(await store.handOver?.(name, request.requestId, answer.token, 1_000), false);
    assert.equal((await store.inspect(name))[0]?.token, answer.token);
  }
});

test("short-lived clients delete unused names behind a page of 40-day minimum holds", async (t) => {
  const running = await server();
  const { store } = await storeOn(t, running, { schema: "swept" });
  await Promise.all(
    Array.from({ length: 1_100 }, (_, n) => store.request(leaseRequest(`a${n}`, { minHoldMs: 40 * 86_400_000 }))),
  );
  await store.request(leaseRequest("unused"));
  await running.query("UPDATE swept.names SET lease_ends = now() - interval '2 hours'");
  await eventually(30_000, "the sweep", async () => {
    await (await locksOn(t, running, { schema: "swept" })).close();
    return (await running.query("SELECT FROM swept.names")).length === 1_100;
  });
  assert.ok(Number((await store.inspect("a0"))[0]?.remainingMs) > 39 * 86_400_000);
});
