/** `singleFlight` and `waitUntilFree`: merged callers, failures, and managers that are not the library's own. */
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { singleFlight, waitUntilFree } from "../../../src/index.ts";
import { sleep } from "../../../src/runtime/clock.ts";
import { createWorld, track, watchWarnings } from "../unreliable-store.ts";

/** A cache whose loads end when the test settles them. */
function createSource() {
  const source = { value: undefined, reads: 0, loads: [] };
  const options = {
    read: async () => (source.reads++, source.value),
    load: async (lock) => {
      const load = { lock, ...Promise.withResolvers() };
      source.loads.push(load);
      return (source.value = await load.promise);
    },
  };
  return { source, options };
}

async function setUp(defaults) {
  const { clock, join } = createWorld();
  const { source, options } = createSource();
  const { locks, link } = await join(defaults);
  const call = (more = {}, manager = locks) => track(singleFlight(manager, "a", { ...options, ...more }));
  return { clock, join, locks, link, source, options, call };
}

const statuses = (calls) => calls.map(({ status }) => status);

test("falsy values are values, and a hit does not contact the store", async () => {
  const { locks, link } = await setUp();
  link.calls.length = 0;
  for (const value of [false, 0, "", NaN])
    assert.equal(await singleFlight(locks, "a", { read: () => value, load: () => assert.fail() }), value);
  assert.deepEqual(link.calls, []);
});

test("null is a miss, as from a GET of Redis, and waiters read the stored value", async () => {
  const { clock, join, locks } = await setUp();
  const cache = { value: null, loads: 0 };
  const load = () => sleep(clock, 100).then(() => (cache.loads++, (cache.value = "3.50")));
  const managers = [locks, locks, (await join()).locks];
  const calls = managers.map((each) => track(singleFlight(each, "a", { read: () => cache.value, load })));
  await clock.advance(200);
  assert.deepEqual([calls.map(({ value }) => value), cache.loads], [["3.50", "3.50", "3.50"], 1]);
});

test("a read that does not return is not reported as a busy lock", async () => {
  const { clock, call } = await setUp();
  const result = call({ waitMs: 1_000, read: () => new Promise(() => {}) });
  await clock.advance(1_000);
  assert.equal(result.status, "ENGINE_UNAVAILABLE");
  assert.match(result.value.message, /read has not returned/);
});

test("merged callers keep their own waitMs and signal, and the loader's waitMs does not end its load", async () => {
  const { clock, source, call } = await setUp();
  const stop = new AbortController();
  const calls = [{ waitMs: 100 }, { waitMs: 0 }, { waitMs: 200 }, { signal: stop.signal }, {}].map((each) =>
    call(each),
  );
  await clock.advance(199);
  assert.deepEqual(statuses(calls), ["pending", "LOCK_TIMEOUT", "pending", "pending", "pending"]);
  stop.abort(new RangeError());
  await clock.advance(1);
  source.loads[0].resolve(0);
  await clock.settle();
  assert.deepEqual(statuses(calls), ["resolved", "LOCK_TIMEOUT", "LOCK_TIMEOUT", "RangeError", "resolved"]);
  assert.deepEqual([calls[4].value, source.loads.length, source.reads], [0, 1, 2]);
});

test("a load continues for the others when its own caller aborts", async () => {
  const { clock, source, call } = await setUp();
  const stop = new AbortController();
  const calls = [call({ signal: stop.signal }), call()];
  await clock.settle();
  stop.abort(new RangeError());
  await clock.settle();
  assert.deepEqual(statuses(calls), ["RangeError", "pending"]);
  source.loads[0].resolve("value");
  await clock.settle();
  assert.deepEqual([calls[1].value, source.loads.length], ["value", 1]);
});

test("after the first caller has left, the next one loads with its own function and context", async () => {
  const { clock, join, call } = await setUp();
  const holder = await (await join()).locks.acquire("a");
  const context = new AsyncLocalStorage();
  const first = context.run("first", () => call({ waitMs: 100, load: () => assert.fail() }));
  const second = context.run("second", () => call({ load: () => context.getStore() }));
  await clock.advance(100);
  await holder.release();
  await clock.settle();
  assert.deepEqual([first.status, second.value], ["LOCK_TIMEOUT", "second"]);
});

test("a read that never returns does not outlive its caller", async () => {
  const { clock, call } = await setUp();
  const calls = [call({ waitMs: 100, read: () => new Promise(() => {}) }), call({ read: () => 1 })];
  await clock.advance(100);
  assert.deepEqual(statuses(calls), ["ENGINE_UNAVAILABLE", "resolved"]);
});

test("the request is withdrawn when the last caller has left", async () => {
  const { clock, join, locks, source, call } = await setUp();
  await (await join()).locks.acquire("a");
  for (const waitMs of [0, 100, 200]) call({ waitMs });
  await clock.advance(100);
  assert.equal((await locks.query()).pending.length, 1);
  await clock.advance(100);
  assert.deepEqual([(await locks.query()).pending.length, source.reads], [0, 1]);
});

test("after a failed load one more caller tries, and a second failure is shared", async () => {
  for (const fails of [false, true]) {
    const { clock, source, call } = await setUp();
    const calls = [call(), call(), call(), call()];
    await clock.settle();
    source.loads[0].reject(new RangeError());
    await clock.settle();
    if (fails) source.loads[1].reject(new SyntaxError());
    else source.loads[1].resolve(1);
    await clock.settle();
    assert.deepEqual(statuses(calls), ["RangeError", ...Array(3).fill(fails ? "SyntaxError" : "resolved")]);
    assert.equal(source.loads.length, 2);
  }
});

test("when the lock is lost, another caller loads without waiting for the first load", async () => {
  const { clock, locks, source, call } = await setUp();
  const calls = [call(), call()];
  await clock.settle();
  await locks.evict("a", source.loads[0].lock.token, { graceMs: 0 });
  await clock.advance(10_000);
  source.loads[1].resolve("new");
  await clock.settle();
  source.loads[0].resolve("stale");
  await clock.settle();
  assert.deepEqual([calls[0].status, calls[1].value], ["LOCK_LOST", "new"]);
});

test("another manager loads when the lease of a crashed loader expires", async () => {
  const { clock, join, link, source, call } = await setUp();
  call({ ttlMs: 1_000 });
  await clock.settle();
  link.isDown = true;
  const other = call({ load: () => "second" }, (await join()).locks);
  await clock.advance(900);
  assert.equal(other.status, "pending");
  await clock.advance(200);
  assert.deepEqual([other.value, source.loads.length], ["second", 1]);
});

test("close rejects merged callers although the load never ends, and a graceful close lets them finish", async () => {
  for (const finishMs of [0, 10_000]) {
    const { clock, locks, source, call } = await setUp();
    const [, ...merged] = [call(), call(), call(), call()];
    await clock.settle();
    void locks.close({ finishMs });
    await clock.advance(100);
    if (finishMs > 0) source.loads[0].resolve(1);
    await clock.settle();
    assert.deepEqual(statuses(merged), Array(3).fill(finishMs > 0 ? "resolved" : "CLOSED"));
  }
});

test("recursion on the same name is refused, also through another name", async () => {
  const { locks } = await setUp();
  const get = (name, load) => singleFlight(locks, name, { read: () => undefined, load });
  const recursive = get("a", () => get("b", () => get("a", () => 1)));
  await assert.rejects(recursive, { code: "NOT_SUPPORTED", message: /"a" inside its own read or load/ });
  const later = Promise.withResolvers();
  const { refresh } = await get("a", () => ({ refresh: later.promise.then(() => get("a", () => 2)) }));
  later.resolve();
  assert.equal(await refresh, 2);
});

test("a caller that may wait outlasts a read-only store, although it came after one that may not", async () => {
  const { clock, link, call } = await setUp();
  link.condition = "read-only";
  const impatient = call({ waitMs: 0 });
  await clock.advance(1_000);
  const patient = call({ load: () => 1 });
  await clock.advance(20_000);
  link.condition = undefined;
  await clock.advance(2_000);
  assert.deepEqual([impatient.status, patient.value], ["ENGINE_UNAVAILABLE", 1]);
});

test("a flight queues for the lock when readers make every attempt fail", async () => {
  const { clock, locks, source, call } = await setUp();
  const reader = await locks.acquire("a", { mode: "shared" });
  const result = call({ load: () => 1 });
  await clock.advance(5_000);
  assert.equal(source.reads, 4);
  await reader.release();
  await clock.settle();
  assert.equal(result.value, 1);
});

test("wrappers with different prefixes are not merged, and a mock needs only request", async () => {
  const { locks } = await setUp();
  const prefixed = (prefix) => ({ request: (name, options, run) => locks.request(prefix + name, options, run) });
  const options = { read: () => undefined, load: (lock) => lock?.name ?? "mocked" };
  const managers = [prefixed("x:"), prefixed("y:"), { request: async (_name, _options, run) => run() }];
  const values = await Promise.all(managers.map((each) => singleFlight(each, "a", options)));
  assert.deepEqual(values, ["x:a", "y:a", "mocked"]);
});

test("invalid arguments are refused before the first read", async () => {
  const { locks, source, options } = await setUp();
  await assert.rejects(singleFlight({}, "a", options), /must be a lock manager/);
  await assert.rejects(singleFlight(locks, "", options), { code: "CONFIG" });
  await assert.rejects(singleFlight(locks, "a", { read: options.read }), /requires the functions read and load/);
  await assert.rejects(singleFlight(locks, "a", { ...options, waitMs: -1 }), { code: "CONFIG" });
  await assert.rejects(singleFlight(locks, "a", { ...options, signal: {} }), TypeError);
  await assert.rejects(singleFlight(locks, "a", { ...options, signal: AbortSignal.abort() }), { name: "AbortError" });
  assert.equal(source.reads, 0);
});

test("waitUntilFree leaves no minimum hold, and waits for readers only in exclusive mode", async () => {
  const { clock, locks } = await setUp({ minHoldMs: 60_000 });
  await waitUntilFree(locks, "a");
  assert.deepEqual((await locks.query()).held, []);
  await locks.acquire("a", { mode: "shared" });
  const waits = [{}, { mode: "exclusive", waitMs: 100 }].map((each) => track(waitUntilFree(locks, "a", each)));
  await clock.advance(100);
  assert.deepEqual(statuses(waits), ["resolved", "LOCK_TIMEOUT"]);
});

const wrap = (locks) => ({ request: (name, options, run) => locks.request(name, { ...options }, run) });

test("a stored value is returned while the loader hangs, in this manager or in another", async () => {
  for (const isRemote of [false, true]) {
    const { clock, join, locks, source, call } = await setUp();
    call({}, isRemote ? (await join()).locks : locks);
    await clock.settle();
    const early = call();
    await clock.settle();
    Object.assign(source, { value: "stored", reads: 0 });
    const later = [call({ waitMs: 0 }), call({ waitMs: 100 }), call()];
    await clock.settle();
    assert.deepEqual(statuses([early, ...later]), ["pending", "resolved", "resolved", "resolved"]);
    assert.equal(source.reads, 1);
  }
});

test("a caller does not rely on the miss of a read that began before the value was stored", async () => {
  const { clock, join, source, call } = await setUp();
  await (await join()).locks.acquire("a");
  const read = () => Promise.all([Promise.resolve(source.value), sleep(clock, 100)]).then(([value]) => value);
  call({ read });
  await clock.advance(50);
  source.value = "stored";
  const late = call({ read });
  await clock.advance(150);
  assert.equal(late.value, "stored");
});

test("a graceful shutdown serves callers that hold a lock, whichever caller came first", async () => {
  for (const [isWrapped, order] of [false, true].flatMap((each) => ["oooii", "ioooi"].map((it) => [each, it]))) {
    const { clock, join, locks, source, options, call } = await setUp();
    const manager = isWrapped ? wrap(locks) : locks;
    call({}, (await join()).locks);
    const [inside, outside] = [[], []];
    for (const [index, kind] of order.split("").entries()) {
      await clock.settle();
      if (kind === "o") outside.push(call({}, manager));
      else inside.push(track(locks.request(`job ${index}`, () => singleFlight(manager, "a", options))));
    }
    await clock.settle();
    const closed = track(locks.close({ finishMs: 10_000 }));
    await clock.advance(100);
    source.loads[0].resolve(7);
    await clock.advance(100);
    assert.deepEqual([...inside.map(({ value }) => value), closed.status], [7, 7, "resolved"]);
    assert.deepEqual(statuses(outside), Array(3).fill(order[0] === "o" ? "CLOSED" : "resolved"));
  }
});

test("every merged caller's timeout names its cause, and only contention is a LockTimeoutError", async (t) => {
  watchWarnings(t, "HOLDFAST_RETRYING");
  const faults = [
    [{}, undefined, /within \d+ ms: held by loader/],
    [{ condition: "read-only" }, undefined, /says read-only/],
    [{ condition: "credentials" }, undefined, /says credentials/],
    [{ condition: "read-only" }, { condition: undefined }, /held by loader/],
    [{}, { isDown: true }, /the store is down/],
    [{ latencyMs: 100_000 }, undefined, /has not answered/],
  ];
  for (const [before, after, message] of faults) {
    const { clock, join, link, call } = await setUp();
    await (await join()).locks.acquire("a", { label: "loader" });
    Object.assign(link, before);
    const calls = [30_000, 20_000, 40_000].map((waitMs) => call({ waitMs }));
    await clock.advance(1_000);
    Object.assign(link, after);
    await clock.advance(38_999);
    const code = message.source.includes("held by") ? "LOCK_TIMEOUT" : "ENGINE_UNAVAILABLE";
    assert.deepEqual(statuses(calls), [code, code, "pending"]);
    await clock.advance(1);
    for (const { value } of calls) assert.match(value.message, message);
  }
});

test("a caller that has left publishes no wait, and equal timeouts do not replace the owner each time", async () => {
  for (const isWrapped of [false, true]) {
    const { clock, join, locks, link, options, call } = await setUp();
    const manager = isWrapped ? wrap(locks) : locks;
    await (await join()).locks.acquire("a");
    const stop = new AbortController();
    const get = (signal) => singleFlight(manager, "a", { ...options, signal }).catch(() => new Promise(() => {}));
    void locks.request("order", () => get(stop.signal));
    await clock.settle();
    const end = new AbortController();
    const other = call({ signal: end.signal }, manager);
    await clock.settle();
    const published = async () => (await locks.query({ name: "a" })).pending.map(({ holding }) => holding?.length ?? 0);
    assert.deepEqual(await published(), [1]);
    stop.abort();
    await clock.settle();
    assert.deepEqual([await published(), other.status], [[0], "pending"]);
    end.abort();

    await (await join()).locks.acquire("b");
    const stops = Array.from({ length: 50 }, () => new AbortController());
    for (const [index, { signal }] of stops.entries())
      track(locks.request(`job ${index}`, () => singleFlight(manager, "b", { ...options, signal })));
    await clock.settle();
    link.calls.length = 0;
    for (const each of stops) await (each.abort(), clock.settle());
    assert.equal(link.calls.filter(([operation]) => operation === "request").length, 2);
  }
});

test("a mock that never grants the lock causes a timeout after a few requests", async () => {
  for (const respond of [(run) => run(null), () => {}]) {
    let requests = 0;
    const request = async (_name, _options, run) => (assert.ok(++requests < 10), respond(run));
    const result = singleFlight({ request }, "a", { read: () => undefined, load: () => 1 });
    await assert.rejects(result, { code: "LOCK_TIMEOUT" });
  }
});

test("a load whose caller has aborted no longer counts as holding that caller's locks", async () => {
  const { clock, locks, options } = await setUp({ onDeadlock: "reject" });
  const stop = new AbortController();
  let loaded;
  const load = () => sleep(clock, 100).then(() => (loaded = track(locks.request("order", () => 1))));
  const get = () =>
    singleFlight(locks, "a", { ...options, load: () => load().then(() => sleep(clock, 9_000)), signal: stop.signal });
  void locks.request("order", () => get().catch(() => sleep(clock, 5_000)));
  await clock.settle();
  stop.abort();
  await clock.advance(5_000);
  assert.equal(loaded.status, "resolved");
});
