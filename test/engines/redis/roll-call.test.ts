/** How a roll call ends, and what it costs. flush.test.ts covers what it restores. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { REDIS_AUTH } from "../../../servers/redis.ts";
import { singleFlight } from "../../../src/index.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { assumeTiming, timingSensitive } from "../../support/timing.ts";
import { assertPaused, routedTo } from "./recovery-stage.ts";
import { eventually, incident, locksOn, server, sleep, within } from "./stage.ts";

const MARKER = "holdfast:recovery-marker";
const serverTest = (name, body) => void test(name, incident(body));
const untilMarker = (redis, state) =>
  eventually(`the marker is ${state}`, async () => String(await redis.command("GET", MARKER)).startsWith(state));

describe("a roll call", { concurrency: 3 }, () => {
  serverTest("without all answers is a loss, also for a client that checked just before its end", async (t) => {
    const redis = await server(t);
    const settings = [{ recoveryMs: 700 }, { ttlMs: 120_000 }];
    const holder = await routedTo(t, redis, ...settings);
    const [early, short] = [await locksOn(t, redis, ...settings), await locksOn(t, redis, { recoveryMs: 700 })];
    await holder.locks.acquire("a");
    holder.route.set({ toClient: "stall" });
    await redis.command("FLUSHDB");
    await early.tryAcquire("a", { storeWaitMs: 0 }).then(assert.fail, () => {});
    await short.request("b", { ttlMs: 700 }, () => {});
    assert.ok((await assertPaused(early, "a", "flush")) > 60_000);
    assert.ok((await assertPaused(await locksOn(t, redis, ...settings), "a", "flush")) > 60_000);
    holder.route.set({ toClient: "pass" });
  });

  serverTest("is a loss if its last answer comes after the deadline, and a further flush keeps that", async (t) => {
    const redis = await server(t);
    const holder = await routedTo(t, redis, {}, { ttlMs: 120_000 });
    const lock = await holder.locks.acquire("a");
    holder.route.set({ toClient: "stall" });
    await redis.command("FLUSHDB");
    await (await locksOn(t, redis, { recoveryMs: 1_000 })).close();
    await sleep(1_000);
    holder.route.set({ toClient: "pass" });
    await eventually("the holder learns of it", () => lock.signal.aborted);
    await assertPaused(holder.locks, "a", "flush");
    await redis.command("FLUSHDB");
    await assertPaused(await locksOn(t, redis, {}, { ttlMs: 120_000 }), "a", "restart");
  });

  for (const client of ["builtin", "ioredis", "redis"]) {
    const body = async (t) => {
      const redis = await server(t);
      const route = await startFaultProxy(redis.port);
      t.after(() => route.close());
      route.set({ mark: /subscribe/i });
      const closing = await locksOn(t, `redis://${REDIS_AUTH}${route.address}?client=${client}`);
      const other = await locksOn(t, redis);
      const deliver = route.isolate("marked");
      await redis.command("FLUSHDB");
      const waiting = other.acquire("a", { waitMs: 15_000 });
      waiting.catch(() => {});
      await untilMarker(redis, "closed");
      const fromMs = performance.now();
      await Promise.all([closing.close(), sleep(50).then(deliver)]);
      assumeTiming(performance.now() - fromMs < 500, "the call arrives while close waits for it");
      await waiting;
    };
    test(
      `is answered by a client that closes before it has heard the call (${client})`,
      timingSensitive("close waits for 500 ms", incident(body)),
    );
  }

  serverTest("is not started by a client that closes, because nobody would hear it", async (t) => {
    const redis = await server(t);
    for (let n = 0; n < 20; n++) {
      const locks = await locksOn(t, redis);
      await redis.command("FLUSHDB");
      const attempt = locks.tryAcquire("a").catch(() => {});
      for (let turns = 0; turns < n; turns++) await new Promise(setImmediate);
      await Promise.all([locks.close({ finishMs: 0 }), attempt]);
      assert.doesNotMatch(String(await redis.command("GET", MARKER)), /^closed/);
    }
  });

  serverTest("delays singleFlight, which a restart does not", async (t) => {
    const redis = await server(t);
    const [holder, locks] = [await routedTo(t, redis), await locksOn(t, redis)];
    const get = (name, waitMs) => singleFlight(locks, name, { read: () => undefined, load: () => 7, waitMs });
    await holder.locks.acquire("held");
    holder.route.set({ toClient: "stall" });
    await redis.command("FLUSHDB");
    await assert.rejects(get("held", 700), { code: "ENGINE_UNAVAILABLE" });
    holder.route.set({ toClient: "pass" });
    await untilMarker(redis, "open");
    await assert.rejects(get("held", 0), { code: "LOCK_TIMEOUT" });
    await redis.restartEmpty();
    await assertPaused(locks, "free", "restart");
    assert.equal(await get("free", 15_000), 7);
  });

  serverTest("restores a grant that waits for the end of a pause, and its place", async (t) => {
    const redis = await server(t, { durable: true });
    const settings = [{ recoveryMs: 4_000 }, { ttlMs: 4_000 }];
    const [first, second] = [await locksOn(t, redis, ...settings), await locksOn(t, redis, ...settings)];
    await redis.restart();
    const order = [];
    const work = (locks, n) => locks.request("a", () => order.push(n));
    const granted = work(first, 1);
    await eventually("it is granted", async () => order.length > 0 || (await second.query()).pending.length === 1);
    await redis.command("FLUSHDB");
    await within("both", Promise.all([granted, work(second, 2)]));
    assert.deepEqual(order, [1, 2]);
  });
});

const SHARED_HOLDS = {
  readers: { permits: Infinity, weightOf: () => 1 },
  permits: { permits: 302, weightOf: () => 1 },
  weights: { permits: 602, weightOf: (n) => 1 + (n % 3) },
};

for (const [kind, { permits, weightOf }] of Object.entries(SHARED_HOLDS)) {
  serverTest(`restoring ${kind} reads a queue's holders at most once, and leaves the same room`, async (t) => {
    const redis = await server(t);
    // These clients send no pings. One that the burst delayed would make them poll, and then restore nothing.
    const clients = await Promise.all([1, 2, 3].map((seed) => locksOn(t, redis, { clock: new ManualClock({ seed }) })));
    const acquire = (locks, weight) =>
      permits === Infinity
        ? locks.tryAcquire("a", { mode: "shared" })
        : locks.semaphore("a", { permits }).tryAcquire({ weight });
    const held = await Promise.all(
      Array.from({ length: 300 }, (_, n) => acquire(clients[Math.floor(n / 100)], weightOf(n))),
    );
    await redis.command("FLUSHDB");
    await redis.command("CONFIG", "RESETSTAT");
    await clients[0].request("other", () => {});
    const statistics = await redis.command("INFO", "commandstats");
    const calls = (command) => Number(new RegExp(`cmdstat_${command}:calls=(\\d+)`).exec(statistics)?.[1] ?? 0);
    assert.ok(calls("hgetall") <= 1 && calls("hget") < 10 * held.length, statistics);
    await Promise.all(held.map((lock) => lock.renew()));
    if (permits === Infinity) return;
    assert.equal(await acquire(clients[0], 3), null);
    assert.deepEqual([!!(await acquire(clients[0], 1)), !!(await acquire(clients[0], 1))], [true, true]);
    assert.equal(await acquire(clients[0], 1), null);
  });
}

serverTest("holders that disagree about the permits are restored with the lowest", async (t) => {
  const redis = await server(t);
  const locks = await locksOn(t, redis);
  const pool = (permits) => locks.semaphore("a", { permits });
  await pool(10).acquire({ weight: 3 });
  await pool(6).acquire({ weight: 2 });
  await redis.command("FLUSHDB");
  assert.deepEqual([!!(await pool(10).tryAcquire()), !!(await pool(10).tryAcquire())], [true, false]);
});
