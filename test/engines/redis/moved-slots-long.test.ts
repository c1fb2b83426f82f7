/** Locks that are in use while their slot moves from one node of a Cluster to another. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { checkHistory, historyArray, HistoryRecorder, type HistoryEvent } from "../../../engine-kit/history/index.ts";
import { moveSlot, reshard } from "../../../servers/redis-slots.ts";
import { startRedisCluster, type RedisCluster } from "../../../servers/redis-topologies.ts";
import { REDIS_AUTH, type RedisServer } from "../../../servers/redis.ts";
import type { LockManager } from "../../../src/index.ts";
import { hashSlot } from "../../../src/clients/redis/topology/slot.ts";
import { eventually, incident, locksOn, pending, sleep, within } from "./stage.ts";

const TTL_MS = 30_000;
const CLIENTS = ["builtin", "ioredis", "builtin", "redis"];
/** `redis-cli` moves the lowest slots of a node. */
const MOVED_SLOTS = 40;

test(
  "incident 74: a slot moves key by key while its locks are in use",
  { timeout: 120_000 },
  incident(async (t) => {
    const { cluster, first, second } = await startCluster(t);
    await useDuring(t, cluster, { names: namesInSlots(1, 2) }, async () => {
      await moveSlot(cluster.nodes, 0, first, second, 150);
      await moveSlot(cluster.nodes, 0, second, first, 150);
    });
  }),
);

test(
  "incident 74: redis-cli reshards back and forth while locks of the moved slots are in use",
  { timeout: 120_000 },
  incident(async (t) => {
    const { cluster, first, second } = await startCluster(t);
    await useDuring(t, cluster, { names: namesInSlots(MOVED_SLOTS, 8) }, async () => {
      for (let round = 0; round < 2; round++) {
        await reshard(first, second, MOVED_SLOTS);
        await reshard(second, first, MOVED_SLOTS);
      }
    });
  }),
);

test(
  "incident 135: a first waiter and a second holder arrive while the lock's slot moves",
  incident(async (t) => {
    const { cluster, first, second } = await startCluster(t);
    const [name = "", pool = ""] = namesInSlots(1, 2);
    const [one, two] = await Promise.all(["builtin", "redis"].map((library) => locksOn(t, urlOf(cluster, library))));
    assert.ok(one && two);
    const held = [await one.acquire(name), await one.semaphore(pool, { permits: 2 }).acquire()];
    // The keys stay on their node until moveSlot reaches them.
    await second.command("CLUSTER", "SETSLOT", 0, "IMPORTING", String(await first.command("CLUSTER", "MYID")));
    await first.command("CLUSTER", "SETSLOT", 0, "MIGRATING", String(await second.command("CLUSTER", "MYID")));

    held.push(await two.semaphore(pool, { permits: 2 }).acquire());
    let granted = 0;
    const waiting = [two.acquire(name), two.semaphore(pool, { permits: 2 }).acquire()];
    for (const each of waiting) void each.then(() => granted++);
    await eventually("both wait", async () => granted > 0 || (await pending(one, "")) === 2);
    assert.equal(granted, 0, "a request was granted despite the holders");
    await moveSlot(cluster.nodes, 0, first, second);
    await Promise.all(held.map((lock) => lock.renew()));
    assert.equal(granted, 0);

    await Promise.all(held.map((lock) => lock.release()));
    for (const lock of await within("the handoffs", Promise.all(waiting))) await lock.release();
  }),
);

test(
  "incident 135: the same behind a proxy that hides the Cluster from its clients",
  incident(async (t) => {
    const { first, second } = await startCluster(t);
    const [name = "", pool = ""] = namesInSlots(1, 2);
    // Such a client treats the node as a standalone server.
    const locks = await locksOn(t, first, { accept: ["cluster"] });
    const held = [await locks.acquire(name), await locks.semaphore(pool, { permits: 2 }).acquire()];
    await first.command("CLUSTER", "SETSLOT", 0, "MIGRATING", String(await second.command("CLUSTER", "MYID")));

    held.push(await locks.semaphore(pool, { permits: 2 }).acquire());
    const waiting = [locks.acquire(name), locks.semaphore(pool, { permits: 2 }).acquire()];
    await eventually("both wait", async () => (await pending(locks, "")) === 2);
    await Promise.all(held.map((lock) => lock.renew()));
    await Promise.all(held.map((lock) => lock.release()));
    for (const lock of await within("the handoffs", Promise.all(waiting))) await lock.release();
  }),
);

test(
  "with minReplicas: locks are granted and renewed while their slot moves",
  { timeout: 120_000 },
  incident(async (t) => {
    const { cluster, first, second } = await startCluster(t, 1);
    const names = namesInSlots(1, 5);
    const held = await Promise.all(
      ["builtin", "ioredis", "redis"].map(async (library, n) => {
        const locks = await locksOn(t, urlOf(cluster, library), { minReplicas: 1, replicaTimeoutMs: 60_000 });
        return locks.acquire(names[n], { ttlMs: TTL_MS });
      }),
    );
    await useDuring(t, cluster, { names: names.slice(3), minReplicas: 1 }, async () => {
      const moved = moveSlot(cluster.nodes, 0, first, second, 200).then(() => true);
      while (!(await Promise.race([moved, sleep(20)]))) await Promise.all(held.map((lock) => lock.renew()));
    });
    assert.ok(held.every((lock) => lock.isHeld()));
    await Promise.all(held.map((lock) => lock.release()));
  }),
);

async function startCluster(
  t: TestContext,
  replicas = 0,
): Promise<{ cluster: RedisCluster; first: RedisServer; second: RedisServer }> {
  const cluster = await startRedisCluster({ replicas });
  t.after(() => cluster.stop());
  const [first, second] = cluster.nodes;
  assert.ok(first && second);
  return { cluster, first, second };
}

function urlOf(cluster: RedisCluster, library: string): string {
  return `redis+cluster://${REDIS_AUTH}${cluster.nodes.map(({ port }) => `127.0.0.1:${port}`).join(",")}?client=${library}`;
}

/** Names whose slots are below `end`. */
function namesInSlots(end: number, count: number): string[] {
  const names: string[] = [];
  for (let n = 0; names.length < count; n++) if (hashSlot(`name-${n}`) < end) names.push(`name-${n}`);
  return names;
}

/** Several clients lock `names` continuously until `happen` has ended. Then their history is checked. */
async function useDuring(
  t: TestContext,
  cluster: RedisCluster,
  { names, minReplicas = 0 }: { readonly names: readonly string[]; readonly minReplicas?: number },
  happen: () => Promise<void>,
): Promise<void> {
  const events: HistoryEvent[] = [];
  const clients = await Promise.all(
    CLIENTS.map((library) => locksOn(t, urlOf(cluster, library), { minReplicas, replicaTimeoutMs: 60_000 })),
  );
  const over = new AbortController();
  const workers = clients.flatMap((locks, client) =>
    [0, 1, 2, 3].map(async (worker) => {
      const recorder = new HistoryRecorder(`client-${client}-${worker}`, historyArray(events));
      for (let turn = worker; !over.signal.aborted; turn++)
        await useOnce(locks, recorder, names[turn % names.length] ?? "");
    }),
  );
  const settled = Promise.allSettled(workers);
  try {
    await happen();
    await eventually("enough grants", () => events.length > 400);
  } finally {
    over.abort();
    await settled;
  }
  await Promise.all(workers);
  const report = checkHistory(events, { passesOnWithinMs: TTL_MS + 2_000, complete: true });
  t.diagnostic(`${report.grants} grants`);
  assert.ok(report.grants > 40, `only ${report.grants} grants`);
  assert.deepEqual(report.violations.slice(0, 3).map(report.draw), []);
}

async function useOnce(locks: LockManager, recorder: HistoryRecorder, name: string): Promise<void> {
  const request = recorder.request({ name });
  const lock = await locks.acquire(name, { ttlMs: TTL_MS });
  request.granted(lock);
  await sleep(2);
  request.releasing();
  await lock.release();
  request.released();
}
