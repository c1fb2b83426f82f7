/** The check of the recovery gate does not delay a handoff, and costs nothing while no handoff is near. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../src/runtime/clock.ts";
import { createServer } from "./gated-server.ts";
import { track } from "./unreliable-store.ts";

const CHECK_MS = 50;
const SHORT_LEASE = { ttlMs: 10_000 };

/** Resolves to the times for which the lock was free between the holders, after each has had its first handoff. */
async function handoffDelays({ clock, client, marker }, count, holdMs, turns) {
  const clients = await Promise.all(Array.from({ length: count }, () => client(SHORT_LEASE)));
  marker.latencyMs = CHECK_MS;
  const delays = [];
  let releasedAtMs = 0;
  const hold = async () => {
    delays.push(clock.monotonicMs() - releasedAtMs);
    await sleep(clock, holdMs);
    releasedAtMs = clock.monotonicMs();
  };
  for (const { locks } of clients) {
    void (async () => {
      for (let turn = 0; turn < turns; turn++) await locks.request("a", hold);
    })();
  }
  await clock.advance(turns * count * (holdMs + CHECK_MS));
  assert.equal(delays.length, turns * count);
  return delays.slice(count + 1);
}

for (const [count, holdMs, turns = 3] of [
  [3, 50, 40],
  [4, 40, 60],
  [4, 700],
  [5, 1_500],
  [12, 1_300],
]) {
  test(`no check delays a handoff after a wait of ${(count - 1) * holdMs} ms`, async (t) => {
    assert.deepEqual(new Set(await handoffDelays(createServer(t), count, holdMs, turns)), new Set([0]));
  });
}

test("a first handoff is checked while its lease is renewed", async (t) => {
  const { clock, client, marker } = createServer(t);
  const [holder, waiter] = [await client(), await client()];
  const lock = await holder.locks.acquire("a");
  const result = track(waiter.locks.acquire("a"));
  await clock.advance(2_000);
  marker.latencyMs = waiter.link.latencyMs = CHECK_MS;
  await lock.release();
  await clock.advance(CHECK_MS);
  assert.equal(result.status, "resolved");
});

test("a waiter in a moving queue notices a failover before its grant", async (t) => {
  const { clock, client, marker } = createServer(t);
  const [first, second] = [await client(SHORT_LEASE), await client(SHORT_LEASE)];
  const lock = await first.locks.acquire("a");
  const turn = second.locks.request("a", () => {});
  await clock.advance(100);
  await Promise.all([lock.release(), turn]);
  const again = await first.locks.acquire("a");
  const result = track(second.locks.acquire("a"));
  await clock.advance(1_500);
  marker.lossAtMs = clock.monotonicMs();
  await clock.advance(1_000);
  await again.release();
  await clock.advance(1_000);
  assert.equal(result.status, "pending");
});

test("a candidate behind one leader causes no checks, and a manager stops them soon after its last handoff", async (t) => {
  const { clock, client, marker } = createServer(t);
  const [leader, candidate] = [await client(SHORT_LEASE), await client(SHORT_LEASE)];
  const checksDuring = async (ms) => {
    const before = marker.checks;
    await clock.advance(ms);
    return marker.checks - before;
  };
  const lock = await leader.locks.acquire("a");
  await leader.locks.acquire("b");
  const turn = candidate.locks.request("a", () => {});
  assert.equal(await checksDuring(60_000), 0);
  await Promise.all([lock.release(), turn]);

  const controller = new AbortController();
  track(candidate.locks.acquire("b", { signal: controller.signal }));
  assert.equal(await checksDuring(2_500), 2);
  controller.abort();
  assert.equal(await checksDuring(2_000), 0);
  track(candidate.locks.acquire("b"));
  await clock.advance(5_000);
  assert.equal(await checksDuring(60_000), 0);
});

for (const [termMs, expectsChecks] of [
  [15_000, false],
  [2_000, true],
]) {
  test(`a waiter behind holders that change every ${termMs} ms causes ${expectsChecks ? "" : "no "}checks`, async (t) => {
    const { clock, client, marker } = createServer(t);
    const holders = await Promise.all(Array.from({ length: 6 }, () => client(SHORT_LEASE)));
    // The holders check once at each handoff, and while they wait, so the waiter's share is a difference.
    const checksOfQueue = async (name, waiter) => {
      await clock.advance(10_000);
      const before = marker.checks;
      for (const { locks } of holders) void locks.request(name, () => sleep(clock, termMs));
      const controller = new AbortController();
      if (waiter) track(waiter.locks.acquire(name, { signal: controller.signal }));
      await clock.advance(5.5 * termMs);
      controller.abort();
      await clock.advance(termMs);
      return marker.checks - before;
    };
    const waiter = await client(SHORT_LEASE);
    const share = (await checksOfQueue("a", waiter)) - (await checksOfQueue("b", undefined));
    assert.equal(share > 0, expectsChecks, `${share} checks`);
  });
}
