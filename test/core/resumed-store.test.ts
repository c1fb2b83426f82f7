/** The rival stands for a request that its caller gave up while the store was silent. */
import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { test } from "node:test";
import { markFullQueue } from "../../src/core/contract/wait-policy.ts";
import { EngineUnavailableError, singleFlight, waitUntilFree } from "../../src/index.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";
import { createWorld, track, watchWarnings } from "./unreliable-store.ts";

const CALLS = {
  acquire: (locks, options) => locks.acquire("a", options),
  acquireAll: (locks, options) => locks.acquireAll(["a", "b"], options),
  semaphore: (locks, options) => locks.semaphore("a", { permits: 2 }).acquire(options),
  waitUntilFree: (locks, options) => waitUntilFree(locks, "a", options),
  singleFlight: (locks, options) => singleFlight(locks, "a", { ...options, read() {}, load: () => true }),
};

async function setUp(t, { isWarm = true } = {}) {
  watchWarnings(t, "HOLDFAST_RETRYING");
  const { clock, join } = createWorld();
  const { locks: rival } = await join();
  const held = await rival.acquire("a");
  const { locks, link, store } = await join();
  if (isWarm) await locks.request("warm", () => {});
  /** Starts a call whose first response takes `latencyMs`. */
  async function delayed(latencyMs, call) {
    link.latencyMs = latencyMs;
    const result = track(call());
    await clock.advance(0);
    link.latencyMs = 0;
    return result;
  }
  return { clock, rival, held, locks, link, store, delayed };
}

for (const [name, call] of Object.entries(CALLS)) {
  test(`${name} doubts a holder for half a second after a silence of a second`, async (t) => {
    for (const [silenceMs, leftMs, code] of [
      [1_000, 499, "ENGINE_UNAVAILABLE"],
      [1_000, 500, "LOCK_TIMEOUT"],
      [999, 499, "LOCK_TIMEOUT"],
    ]) {
      const { clock, locks, delayed } = await setUp(t);
      const result = await delayed(silenceMs, () => call(locks, { waitMs: silenceMs + leftMs }));
      await clock.advance(silenceMs + leftMs);
      assert.equal(result.status, code, `${silenceMs} ms and ${leftMs} ms`);
    }
  });
}

test("a silence that one call has met casts doubt only for calls that queue after it, and wait", async (t) => {
  const { clock, locks, link, delayed } = await setUp(t);
  const earlier = track(locks.acquire("a", { waitMs: 1_300 }));
  await clock.advance(0);
  await delayed(1_200, () => locks.acquire("other"));
  await clock.advance(1_200);
  link.reconnect();
  const [later, immediate] = [100, 0].map((waitMs) => track(locks.acquire("a", { waitMs })));
  await clock.advance(100);
  assert.deepEqual([earlier.status, immediate.status], ["LOCK_TIMEOUT", "LOCK_TIMEOUT"]);
  assert.equal(later.value.message, "the store was unavailable until just before a wait of 100 ms ended");
});

test("a silence is noticed although a later request gets its response first", async (t) => {
  const { clock, locks, delayed } = await setUp(t);
  const result = await delayed(1_200, () => locks.acquire("a", { waitMs: 1_300 }));
  await clock.advance(1_190);
  const later = track(locks.acquire("a", { waitMs: 110 }));
  await clock.advance(110);
  assert.deepEqual([result.status, later.status], ["ENGINE_UNAVAILABLE", "ENGINE_UNAVAILABLE"]);
});

test("a set that queued for its first name before the silence doubts the holder of its second", async (t) => {
  const { clock, rival, held, locks, delayed } = await setUp(t);
  await rival.acquire("b");
  const result = track(locks.acquireAll(["a", "b"], { waitMs: 1_400 }));
  await clock.advance(0);
  await delayed(1_200, () => locks.acquire("other"));
  await clock.advance(1_200);
  await held.release();
  await clock.advance(200);
  assert.equal(result.status, "ENGINE_UNAVAILABLE");
});

test("a slow response is no silence if it is the first, or if the store has served other requests", async (t) => {
  for (const isWarm of [false, true]) {
    const { clock, locks, delayed } = await setUp(t, { isWarm });
    const result = await delayed(1_200, () => locks.acquire("a", { waitMs: 1_300 }));
    await clock.advance(600);
    if (isWarm) await locks.acquire("other");
    await clock.advance(700);
    assert.equal(result.status, "LOCK_TIMEOUT");
  }
});

const DEFERRALS = {
  "a recovery pause": () => temporaryError("recovering", "the store pauses"),
  throttling: () => temporaryError("throttled", "the store throttles"),
  "a full queue": () => {
    const error = new EngineUnavailableError("the queue is full");
    markFullQueue(error);
    return error;
  },
};

for (const [name, createError] of Object.entries(DEFERRALS)) {
  test(`the end of ${name} casts no doubt`, async (t) => {
    const { clock, locks, store } = await setUp(t);
    const refusing = t.mock.method(store, "request", () => Promise.reject(createError()));
    const deferred = track(locks.acquire("other"));
    await clock.advance(2_000);
    refusing.mock.restore();
    while (deferred.status === "pending") await clock.advance(10);
    const result = track(locks.acquire("a", { waitMs: 100 }));
    await clock.advance(100);
    assert.deepEqual([deferred.status, result.status], ["resolved", "LOCK_TIMEOUT"]);
  });
}

test("a doubted holder does not begin another outage", async (t) => {
  const { clock, locks, link, delayed } = await setUp(t);
  const doubted = await delayed(1_200, () => locks.acquire("a", { waitMs: 1_300 }));
  await clock.advance(5_000);
  assert.equal(doubted.status, "ENGINE_UNAVAILABLE");
  const events = [];
  const record = (event) => events.push(event);
  subscribe("holdfast:outage", record);
  t.after(() => unsubscribe("holdfast:outage", record));
  link.isDown = true;
  const failed = track(locks.acquire("other", { waitMs: 100 }));
  await clock.advance(100);
  assert.equal(failed.status, "ENGINE_UNAVAILABLE");
  assert.deepEqual(events, []);
});
