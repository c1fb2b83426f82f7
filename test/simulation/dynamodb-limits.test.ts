/** The DynamoDB engine on a table that enforces AWS's limits for one item. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { AWS_LIMITS } from "../core/record/memory-backend.ts";
import { sample } from "../support/extent.ts";
import { longTest } from "../support/long-test.ts";
import { DYNAMODB, DYNAMODB_ROUND_TRIP_MS, election, Fleet, namesOf } from "./fleet.ts";

const SHORT_LEASE = { ttlMs: 10_000 };

process.removeAllListeners("warning");

function semaphore(count) {
  const fleet = new Fleet(DYNAMODB, DYNAMODB_ROUND_TRIP_MS);
  const join = (_, n) => fleet.acquire({ permits: 1_000, options: SHORT_LEASE, afterMs: 20 * n });
  return { fleet, members: Array.from({ length: count }, join) };
}

const CROWDS = {
  async "a semaphore admits only the holders that can renew, and the others when those have left"() {
    const { fleet, members } = semaphore(90);
    await fleet.run(20_000);
    const holders = [...fleet.granted];
    assert.ok(holders.length >= 70 && holders.length < members.length, `${holders.length} holders`);
    let refusal;
    fleet.start((locks) =>
      locks
        .semaphore("a", { permits: 1_000 })
        .tryAcquire(SHORT_LEASE)
        .catch((error) => (refusal = error)),
    );
    await fleet.until(5_000, () => refusal !== undefined);
    assert.equal(refusal.code, "ENGINE_UNAVAILABLE");
    assert.match(refusal.message, /queue of lock "a" is full.*limits the traffic of its record. Increase ttlMs/);
    for (const holder of holders) fleet.release(holder);
    await fleet.until(10_000, () => fleet.granted.length === members.length);
    assert.deepEqual(fleet.failures, []);
  },

  async "readers that wait for a writer are admitted by the leases that they will hold"() {
    const fleet = new Fleet(DYNAMODB, DYNAMODB_ROUND_TRIP_MS);
    const writer = fleet.acquire();
    await fleet.run(500);
    for (let n = 0; n < 90; n++) fleet.acquire({ permits: 1_000, options: {}, afterMs: 20 * n });
    await fleet.until(15_000, () => fleet.record.entries.length === 91);
    fleet.release(writer);
    await fleet.run(15_000);
    assert.deepEqual([fleet.granted.length, fleet.failures], [91, []]);
  },

  async "a holder keeps its permit while a crowd passes through the other"() {
    const fleet = new Fleet(DYNAMODB, DYNAMODB_ROUND_TRIP_MS);
    fleet.acquire({ permits: 2, options: SHORT_LEASE });
    await fleet.run(500);
    let grants = 0;
    for (let n = 0; n < 160; n++) {
      fleet.start(async (locks) => {
        for (;;) await locks.semaphore("a", { permits: 2 }).request(SHORT_LEASE, () => grants++);
      });
    }
    await fleet.run(25_000);
    assert.deepEqual(fleet.failures, []);
    assert.ok(grants > 100, `${grants} grants`);
  },
};

for (const title of sample(Object.keys(CROWDS))) test(title, CROWDS[title]);

test("holders keep their permits while other clients use up the reads of their item", async () => {
  const { fleet } = semaphore(30);
  await fleet.until(5_000, () => fleet.granted.length === 30);
  const { read } = fleet.server.usage;
  const charge = fleet.server.charge.bind(fleet.server);
  fleet.server.charge = (kind, key, ...rest) =>
    kind === "read" ? assert.fail("throttled") : charge(kind, key, ...rest);
  await fleet.run(15_000);
  assert.deepEqual([fleet.failures, fleet.server.usage.read], [[], read]);
});

longTest("100 idle standbys use less than a fifth of the reads, and are served in order", async () => {
  const { fleet, leader, standbys } = await election(DYNAMODB, DYNAMODB_ROUND_TRIP_MS, 100, { everyMs: 50 });
  await fleet.run(12_000);
  const { read } = fleet.server.usage;
  await fleet.run(10_000);
  assert.ok((fleet.server.usage.read - read) / 10 < AWS_LIMITS.read.unitsPerSecond / 5);
  fleet.release(leader);
  await fleet.until(20_000, () => fleet.granted.length === 101);
  assert.deepEqual([namesOf(fleet.granted), fleet.failures], [namesOf([leader, ...standbys]), []]);
});
