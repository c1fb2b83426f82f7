/** The record engine with long queues, many holders and slow stores. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { sample } from "../support/extent.ts";
import { election, ELECTION, Fleet, namesOf, STORES } from "./fleet.ts";

/** A waiter's lease, and what a coarse clock may add. */
const DEAD_WAITER_MS = 12_500;

let warnings = [];
process.removeAllListeners("warning").on("warning", ({ code, message }) => warnings.push(`${code}: ${message}`));

for (const [kind, store] of sample(Object.entries(STORES))) {
  test(`${kind}: a leader survives 50 standbys at 200 ms, which cost little and are served in order`, async () => {
    const { fleet, leader, standbys } = await election(store, 200, 50);
    await fleet.run(10_000);
    const before = { ...fleet.traffic, writes: fleet.record.writes };
    await fleet.run(20_000);
    assert.ok(fleet.record.writes - before.writes <= 40, "at most two writes per second");
    assert.ok(fleet.traffic.requests - before.requests <= 50 * 7, "at most 21 requests per standby and minute");
    assert.ok(fleet.traffic.notifications - before.notifications <= 3 * 40, "only the front is notified");
    fleet.release(leader);
    await fleet.until(50 * 800, () => fleet.granted.length === 51);
    assert.ok(fleet.traffic.notifications - before.notifications <= 500, "a handoff does not notify every standby");
    assert.deepEqual(namesOf(fleet.granted), namesOf([leader, ...standbys]));
    assert.deepEqual(fleet.failures, []);
  });

  test(`${kind}: a distant leader survives nearby clients that keep joining and giving up`, async () => {
    const fleet = new Fleet(store, 40);
    const leader = fleet.acquire({ roundTripMs: 300 });
    await fleet.run(5_000);
    for (let n = 0; n < 12; n++) {
      fleet.start(async (locks) => {
        for (;;) await locks.acquire("a", { waitMs: 200 }).catch(() => {});
      });
    }
    await fleet.run(20_000);
    assert.deepEqual(fleet.failures, []);
    assert.ok(leader.lock.isHeld());
  });

  test(`${kind}: if the leader and the first 20 standbys die, the rest follow in order after one lease`, async () => {
    const { fleet, leader, standbys } = await election(store, 100, 30);
    await fleet.run(15_000);
    for (const { process } of [leader, ...standbys.splice(0, 20)]) process.kill();
    await fleet.until(DEAD_WAITER_MS, () => fleet.granted.length > 1);
    await fleet.until(5_000, () => fleet.granted.length === 11);
    assert.deepEqual(namesOf(fleet.granted.slice(1)), namesOf(standbys));
  });

  test(`${kind}: on a fast store, scattered dead standbys cost one lease in all`, async () => {
    const { fleet, leader, standbys } = await election(store, 5, 24);
    await fleet.run(15_000);
    for (const [index, { process }] of standbys.entries()) if (index % 2 === 0) process.kill();
    await fleet.run(DEAD_WAITER_MS);
    fleet.release(leader);
    await fleet.until(100, () => fleet.granted.length > 1);
    await fleet.until(DEAD_WAITER_MS, () => fleet.granted.length === 13);
    assert.deepEqual(namesOf(fleet.granted.slice(1)), namesOf(standbys.filter(({ process }) => !process.dead)));
  });

  for (const [count, withinMs] of [
    [8, DEAD_WAITER_MS],
    [12, 70_000 + DEAD_WAITER_MS],
  ]) {
    test(`${kind}: the last of ${count} standbys leaves the queue within ${withinMs} ms of its death`, async () => {
      const { fleet, leader, standbys } = await election(store, 5, count);
      await fleet.run(15_000);
      standbys.pop().process.kill();
      await fleet.run(withinMs + 3_000);
      assert.deepEqual(fleet.queue, namesOf([leader, ...standbys]));
    });
  }

  test(`${kind}: the holders of a semaphore are warned while they can still keep their locks`, async () => {
    const fleet = new Fleet(store, 200);
    const add = async (count) => {
      const hold = (locks) =>
        locks
          .semaphore(kind, { permits: 100 })
          .request(
            ELECTION,
            ({ signal }) => new Promise((_, reject) => (signal.onabort = () => reject(signal.reason))),
          );
      for (let n = 0; n < count; n++) fleet.start(hold);
      await fleet.run(40_000);
    };
    warnings = [];
    await add(7);
    assert.deepEqual(warnings, []);
    await add(3);
    // Beyond the limit, a renewal can also conflict for long enough to cause its own warning.
    const others = warnings.filter((warning) => !/^HOLDFAST_RENEWAL_LOAD: a renewal of lock .* is late/.test(warning));
    assert.equal(others.length, 1, warnings.join("\n"));
    assert.match(others[0], /^HOLDFAST_RENEWAL_LOAD: lock .* has too many holders/);
    assert.deepEqual(fleet.failures, []);
  });

  test(`${kind}: a distant holder of a semaphore keeps its lock among 25 nearby ones`, async () => {
    const fleet = new Fleet(store, 5);
    fleet.acquire({ permits: 100, roundTripMs: 200 });
    for (let n = 0; n < 25; n++) fleet.acquire({ permits: 100, afterMs: 2_000 + 130 * n });
    await fleet.run(30_000);
    assert.equal(fleet.granted.length, 26);
    assert.deepEqual(fleet.failures, []);
  });

  for (const how of ["is deleted", "goes back before the grant", "goes back within the hold"]) {
    const lose = async (waiters) => {
      const fleet = new Fleet(store, 10);
      const copy = () => ({ body: fleet.server.read("lock/a").body });
      fleet.acquire({ holdMs: 1 });
      await fleet.run(1_000);
      const [free, holder] = [copy(), fleet.acquire({ options: {} })];
      await fleet.run(1_000);
      const [held, queued] = [copy(), Array.from({ length: waiters }, () => fleet.acquire({ holdMs: 1 }))];
      await fleet.run(10_000);
      if (how === "is deleted") fleet.server.delete("lock/a");
      else fleet.server.write("lock/a", how.endsWith("grant") ? free : held);
      await fleet.until(kind === "mongodb" ? 2_200 : 100, () => holder.lostAtMs !== undefined);
      assert.equal(holder.lock.signal.reason.reason, "expired");
      return { fleet, holder, queued };
    };

    test(`${kind}: a record that ${how} ends its holder's lock`, () => lose(0));

    test(`${kind}: after a record ${how}, waiters give the holder time to stop`, async () => {
      const { fleet, holder, queued } = await lose(2);
      await fleet.until(18_000, () => queued.every(({ lock }) => lock !== undefined));
      for (const { lock, grantedAtMs } of queued) {
        assert.ok(grantedAtMs - holder.lostAtMs >= 10_000);
        assert.ok(lock.token > holder.lock.token);
      }
    });
  }
}

// The warning is emitted once per process, so this test precedes the one that causes it.
test("a longer lease avoids the warning about the renewals of many locks", async () => {
  const fleet = new Fleet(STORES.mongodb, 200);
  let held;
  warnings = [];
  fleet.start(async (locks) => {
    held = await Promise.all(Array.from({ length: 300 }, (_, n) => locks.acquire(`${n}`)));
  });
  await fleet.run(18_000);
  assert.deepEqual(warnings, []);
  assert.ok(held.every((lock) => lock.isHeld()));
});

test("a manager is warned before it holds more locks than it can renew", async () => {
  const fleet = new Fleet(STORES.mongodb, 200);
  let held;
  warnings = [];
  fleet.start(async (locks) => {
    held = await Promise.all(Array.from({ length: 300 }, (_, n) => locks.acquire(`${n}`, { ttlMs: 3_000 })));
  });
  await fleet.run(18_000);
  assert.equal(warnings.length, 1, warnings.join("\n"));
  assert.match(warnings[0], /^HOLDFAST_RENEWAL_LOAD: this lock manager holds too many locks/);
  assert.ok(held.every((lock) => lock.isHeld()));
});
