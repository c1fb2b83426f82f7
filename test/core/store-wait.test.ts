import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, EngineUnavailableError, singleFlight, waitUntilFree } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";
import { createWorld, track, watchWarnings } from "./unreliable-store.ts";

const WAITING_CALLS = {
  request: (locks, options) => locks.request("a", options, () => true),
  acquire: (locks, options) => locks.acquire("a", options),
  acquireAll: (locks, options) => locks.acquireAll(["a", "b", "c"], options),
  mutex: (locks, options) => locks.mutex("a", { ...options, reentrant: true }).request(() => true),
  semaphore: (locks, options) => locks.semaphore("a", { permits: 2 }).acquire(options),
  waitUntilFree: (locks, options) => waitUntilFree(locks, "a", options).then(() => true),
};
const QUEUEING_CALLS = {
  ...WAITING_CALLS,
  campaign: (locks, options) => locks.election("a").campaign(options),
  singleFlight: (locks, options) => singleFlight(locks, "a", { ...options, read() {}, load: () => true }),
};
const IMMEDIATE_CALLS = {
  tryAcquire: (locks, options) => locks.tryAcquire("a", options),
  ifAvailable: (locks, options) => locks.request("a", { ...options, ifAvailable: true }, (lock) => lock),
  steal: (locks, options) => locks.request("a", { ...options, steal: true }, () => true),
  "waitMs 0": (locks, options) => locks.acquireAll(["a", "b"], { ...options, waitMs: 0 }),
  takeOver: (locks, options, text) => locks.takeOver(text, options),
  "singleFlight with waitMs 0": (locks, options) => QUEUEING_CALLS.singleFlight(locks, { ...options, waitMs: 0 }),
};
const CALLS = { ...QUEUEING_CALLS, ...IMMEDIATE_CALLS };
const FAULTS = { down: { isDown: true }, silent: { latencyMs: 1e6 }, "read-only": { condition: "read-only" } };
const HEALTHY = { isDown: false, latencyMs: 0, condition: undefined };

async function setUp(t, defaults) {
  watchWarnings(t, "HOLDFAST_RETRYING");
  const { clock, join } = createWorld();
  const { locks: rival } = await join();
  const text = await (await rival.acquire("transferred")).handOver({ ttlMs: 1e6 });
  return { clock, rival, text, ...(await join(defaults)) };
}

async function assertEndsAfter(clock, ms, result, status) {
  await clock.advance(ms - 1);
  assert.equal(result.status, "pending");
  await clock.advance(1);
  assert.equal(result.status, status);
}

for (const [name, call] of Object.entries(CALLS)) {
  test(`${name} rejects after storeWaitMs, however the store fails`, async (t) => {
    for (const fault of Object.values(FAULTS)) {
      for (const [usual, options] of [
        [1_000, {}],
        [9_000, { storeWaitMs: 1_000 }],
      ]) {
        const { clock, locks, link, text } = await setUp(t, { storeWaitMs: usual });
        Object.assign(link, fault);
        await assertEndsAfter(clock, 1_000, track(call(locks, options, text)), "ENGINE_UNAVAILABLE");
      }
    }
  });

  const defaultMs = name in IMMEDIATE_CALLS ? 4_000 : 120_000;
  test(`${name} rejects after ${defaultMs} ms by default, however the store fails`, async (t) => {
    for (const fault of Object.values(FAULTS)) {
      const { clock, locks, link, text } = await setUp(t);
      Object.assign(link, fault);
      await assertEndsAfter(clock, defaultMs, track(call(locks, {}, text)), "ENGINE_UNAVAILABLE");
    }
  });

  test(`${name} outlasts an outage that is shorter than storeWaitMs`, async (t) => {
    for (const storeWaitMs of [3_000, 100_000, Infinity]) {
      const { clock, locks, link, text } = await setUp(t, { storeWaitMs });
      link.isDown = true;
      const result = track(call(locks, {}, text));
      await clock.advance(0.7 * Math.min(storeWaitMs, 100_000));
      link.isDown = false;
      await clock.advance(2_000);
      assert.equal(result.status, "resolved");
      assert.ok(result.value);
    }
  });
}

for (const [name, call] of Object.entries(QUEUEING_CALLS)) {
  test(`${name} waits for a busy lock beyond storeWaitMs, until the store fails`, async (t) => {
    for (const fault of Object.values(FAULTS)) {
      const { clock, locks, link, rival } = await setUp(t, { storeWaitMs: 1_000 });
      await rival.acquire("a");
      const result = track(call(locks, {}));
      await clock.advance(6_100);
      Object.assign(link, fault);
      await clock.advance(999);
      assert.equal(result.status, "pending");
      await clock.advance(501);
      assert.equal(result.status, "ENGINE_UNAVAILABLE");
    }
  });
}

for (const [name, call] of Object.entries({ ...WAITING_CALLS, singleFlight: QUEUEING_CALLS.singleFlight })) {
  test(`waitMs bounds ${name}, and only contention is a timeout`, async (t) => {
    for (const fault of [HEALTHY, ...Object.values(FAULTS)]) {
      const { clock, locks, link, rival } = await setUp(t);
      await rival.acquire("a");
      Object.assign(link, fault);
      const code = fault === HEALTHY ? "LOCK_TIMEOUT" : "ENGINE_UNAVAILABLE";
      for (const waitMs of [250, 2_000, 200_000])
        await assertEndsAfter(clock, waitMs, track(call(locks, { waitMs })), code);
    }
  });

  test(`${name} does not report a lock as busy that was released while the client was partitioned`, async (t) => {
    for (const fault of Object.values(FAULTS)) {
      const { clock, locks, link, rival } = await setUp(t);
      const lock = await rival.acquire("a");
      const result = track(call(locks, { waitMs: 2_000 }));
      await clock.advance(100);
      Object.assign(link, fault, { isDeaf: true });
      await lock.release();
      await assertEndsAfter(clock, 1_900, result, "ENGINE_UNAVAILABLE");
    }
  });
}

test("singleFlight reports a busy lock if its waitMs ends between two responses of a healthy store", async (t) => {
  const { clock, locks, link, rival } = await setUp(t);
  await rival.acquire("a");
  link.latencyMs = 100;
  await assertEndsAfter(clock, 150, track(CALLS.singleFlight(locks, { waitMs: 150 })), "LOCK_TIMEOUT");
});

test("by default a request outlasts an outage of a minute and then one of its leases", async (t) => {
  const { clock, locks, link } = await setUp(t);
  link.isDown = true;
  const result = track(locks.acquire("a", { ttlMs: 600_000 }));
  await clock.advance(60_000);
  Object.assign(link, { isDown: false, condition: "not-ready" });
  await clock.advance(600_000);
  Object.assign(link, HEALTHY);
  await clock.advance(2_000);
  assert.equal(result.status, "resolved");
});

test("a timeout quotes a refused connection", async (t) => {
  const { clock, locks, store } = await setUp(t);
  store.request = (_, delivery) =>
    sleep(clock, 1).then(() => (delivery.refused(new Error("refused")), sleep(clock, 1e6)));
  const result = track(locks.acquire("a", { waitMs: 300 }));
  await assertEndsAfter(clock, 300, result, "ENGINE_UNAVAILABLE");
  assert.match(result.value.message, /: refused$/);
});

test("a store that works through a burst of requests is not unavailable", async (t) => {
  const { clock, locks, store } = await setUp(t);
  const request = store.request.bind(store);
  let queued = 0;
  store.request = (given) => sleep(clock, 100 * ++queued).then(() => request(given));
  const results = Array.from({ length: 80 }, (_, index) => track(locks.tryAcquire(`a${index}`)));
  await clock.advance(8_000);
  assert.deepEqual(new Set(results.map(({ status }) => status)), new Set(["resolved"]));
});

test("requests that are answered promptly set no timer, and a waiter only those of its keep-alives and checks", async (t) => {
  const { clock, locks, rival } = await setUp(t);
  await rival.acquire("busy");
  await locks.request("a", () => {});
  const after = t.mock.method(clock, "after");
  for (let count = 0; count < 100; count++) await locks.request("a", { waitMs: 5_000 }, () => {});
  assert.equal(after.mock.callCount(), 0);
  await rival.close({ finishMs: 0 });
  await locks.acquire("busy");
  track(locks.acquire("busy"));
  await clock.advance(60_000);
  // The holder checks the clocks every second. A stopwatch that kept running would add 480.
  assert.ok(after.mock.callCount() < 150, `${after.mock.callCount()} timers`);
});

test("a waiter fails with its own shard only, whichever shard was probed first", async (t) => {
  for (const names of [
    ["silent", "healthy"],
    ["healthy", "silent"],
  ]) {
    const { clock, locks, store, rival } = await setUp(t, { storeWaitMs: 1_000 });
    const inspect = store.inspect.bind(store);
    store.shardOf = (name) => name;
    store.inspect = (name) => (name === "silent" ? sleep(clock, 1e6) : inspect(name));
    await rival.acquireAll(names);
    const results = Object.fromEntries(names.map((name) => [name, track(locks.acquire(name))]));
    await clock.advance(2_000);
    assert.deepEqual([results.silent.status, results.healthy.status], ["ENGINE_UNAVAILABLE", "pending"]);
  }
});

/** Gives each name its own shard. Those that the test adds to the result do not respond. */
function silentShards(clock, store) {
  const silent = new Set();
  store.shardOf = (name) => name;
  for (const operation of ["request", "inspect"]) {
    const original = store[operation].bind(store);
    store[operation] = (given) => (silent.has(given.name ?? given) ? sleep(clock, 1e6) : original(given));
  }
  return silent;
}

test("a set and other waiters fail with the shard for which they wait", async (t) => {
  for (const [shard, status] of [
    ["a", "pending"],
    ["b", "ENGINE_UNAVAILABLE"],
  ]) {
    const { clock, locks, store, rival } = await setUp(t, { storeWaitMs: 1_000 });
    const silent = silentShards(clock, store);
    await rival.acquire("b");
    const results = [track(locks.acquireAll(["a", "b"])), track(locks.acquire("b"))];
    await clock.advance(10);
    silent.add(shard);
    await clock.advance(2_000);
    for (const result of results) assert.equal(result.status, status, `shard ${shard} is silent`);
  }
});

test("a set of free names is unavailable, whichever of their shards is silent", async (t) => {
  for (const shard of ["a", "b", "c"]) {
    for (const waitMs of [undefined, 0, 1_500]) {
      const { clock, locks, store } = await setUp(t, { storeWaitMs: 1_000 });
      silentShards(clock, store).add(shard);
      const result = track(locks.acquireAll(["a", "b", "c"], { waitMs }));
      await clock.advance(1_000);
      assert.equal(result.status, "ENGINE_UNAVAILABLE", `shard ${shard} is silent, and waitMs is ${waitMs}`);
    }
  }
});

test("a set of free names is not reported as busy, at whichever of them its waitMs ends", async (t) => {
  for (const waitMs of [300, 900]) {
    const { clock, locks, link } = await setUp(t);
    link.latencyMs = 600;
    await assertEndsAfter(clock, waitMs, track(locks.acquireAll(["a", "b", "c"], { waitMs })), "ENGINE_UNAVAILABLE");
  }
});

test("tryAcquire does not take its own unanswered attempts for a holder", async (t) => {
  const { clock, locks, store } = await setUp(t, { storeWaitMs: 5_000 });
  const request = store.request.bind(store);
  let lostResponses = 0;
  store.withdraw = () => Promise.reject(new EngineUnavailableError("lost"));
  store.request = async (given) => {
    const answer = await request(given);
    if (lostResponses++ < 5) throw new EngineUnavailableError("lost");
    return answer;
  };
  const result = track(locks.tryAcquire("a"));
  await clock.advance(4_000);
  assert.equal(result.value.isHeld(), true);
});

test("waiters share their probes, and by default their keep-alives suffice", async (t) => {
  for (const [storeWaitMs, probes] of [
    [1_000, 8],
    [undefined, 0],
  ]) {
    const { clock, locks, link, rival } = await setUp(t, { storeWaitMs });
    await rival.acquire("a");
    for (let count = 0; count < 100; count++) track(locks.acquire("a"));
    await clock.advance(2_000);
    assert.equal(link.calls.filter(([operation]) => operation === "inspect").length, probes);
  }
});

test("each merged caller of singleFlight waits for its own storeWaitMs", async (t) => {
  const { clock, locks, link } = await setUp(t, { storeWaitMs: 1_000 });
  link.isDown = true;
  const first = [track(CALLS.singleFlight(locks)), track(CALLS.singleFlight(locks))];
  await clock.advance(600);
  const late = track(CALLS.singleFlight(locks));
  await assertEndsAfter(clock, 400, first[1], "ENGINE_UNAVAILABLE");
  await assertEndsAfter(clock, 600, late, "ENGINE_UNAVAILABLE");
});

test("a result or an error waits storeWaitMs for the release, which continues", async (t) => {
  const endings = [
    ["resolved", (locks, stop) => locks.request("a", stop)],
    ["RangeError", (locks, stop) => locks.request("a", () => (stop(), Promise.reject(new RangeError())))],
    ["resolved", (locks, stop) => locks.acquireAll(["a", "b"]).then((set) => (stop(), set.release()))],
    ["resolved", (locks, stop) => locks.election("a").lead(stop, { signal: t.signal })],
  ];
  for (const [status, run] of endings) {
    for (const storeWaitMs of [1_000, undefined]) {
      const { clock, locks, link, rival } = await setUp(t, { storeWaitMs });
      await assertEndsAfter(clock, storeWaitMs ?? 4_000, track(run(locks, () => (link.isDown = true))), status);
      assert.equal(await rival.tryAcquire("a"), null);
      link.isDown = false;
      await clock.advance(1_000);
      assert.notEqual(await rival.tryAcquire("a"), null);
    }
  }
});

test("storeWaitMs ends neither a hold, a reentrant wait nor a candidacy", async (t) => {
  const { clock, locks, link, rival } = await setUp(t, { storeWaitMs: 250 });
  const term = await rival.election("leader").campaign();
  const leading = track(locks.election("leader").lead(() => {}, { signal: t.signal }));
  const mutex = locks.mutex("a", { reentrant: true });
  const work = track(mutex.request(() => Promise.all([20_000, 1].map((ms) => mutex.request(() => sleep(clock, ms))))));
  await clock.advance(1);
  link.isDown = true;
  await clock.advance(15_000);
  assert.deepEqual([leading.status, link.calls.some(([operation]) => operation === "withdraw")], ["pending", false]);
  link.isDown = false;
  await term.release();
  await clock.advance(6_000);
  assert.deepEqual([leading.status, work.status], ["resolved", "resolved"]);
});

test("a blocked event loop is not an unavailable store", async () => {
  const engine = memory();
  const request = engine.request.bind(engine);
  engine.request = async (...parameters) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
    await sleep(engine.clock, 5);
    return await request(...parameters);
  };
  const locks = await connect(engine, { storeWaitMs: 500 });
  assert.notEqual(await locks.tryAcquire("blocked"), null);
  await locks.close({ finishMs: 0 });
});

test("connect and a lazy manager retry an unavailable store, and connect refuses a wrong login at once", async () => {
  const down = new EngineUnavailableError("down");
  for (const [lazy, error, outageMs, status] of [
    [false, down, 3_000, "resolved"],
    [true, down, 3_000, "resolved"],
    [false, down, 6_000, "ENGINE_UNAVAILABLE"],
    [true, down, 6_000, "ENGINE_UNAVAILABLE"],
    [false, temporaryError("credentials", "wrong"), 1, "CONFIG"],
  ]) {
    const { clock } = createWorld();
    const engine = memory({ clock });
    const [open, upAtMs] = [engine.open.bind(engine), clock.monotonicMs() + outageMs];
    engine.open = () => (clock.monotonicMs() < upAtMs ? Promise.reject(error) : open());
    const result = track(connect(engine, { lazy, storeWaitMs: 5_000 }).then((locks) => locks.request("a", () => {})));
    await clock.advance(5_001);
    assert.equal(result.status, status);
  }
});

test("an invalid storeWaitMs is refused", async (t) => {
  const { locks, text } = await setUp(t);
  for (const storeWaitMs of [-1, NaN, "1s", null]) {
    await assert.rejects(connect("memory:", { storeWaitMs }), /storeWaitMs must be/);
    for (const call of Object.values(CALLS))
      await assert.rejects(async () => await call(locks, { storeWaitMs }, text), /storeWaitMs must be/);
  }
});
