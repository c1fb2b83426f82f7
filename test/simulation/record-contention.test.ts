/** Distant and dead clients of the record engine among nearby ones that write all the time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { recordEngine } from "../../src/core/index.ts";
import { connect } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { ELECTION, Fleet, namesOf, STORES } from "./fleet.ts";

/** A library whose backend has the methods that `replace` returns. */
function libraryWith(replace) {
  return { connect, recordEngine: (backend, options) => recordEngine({ ...backend, ...replace(backend) }, options) };
}

/** Starts one process that runs `work` concurrently `count` times. */
function startWorkers(fleet, count, work) {
  fleet.start((locks, { process }) => Promise.all(Array.from({ length: count }, () => work(locks, process))));
}

function startImpatientWaiters(fleet, name = "a") {
  for (let n = 0; n < 8; n++) {
    fleet.start(async (locks) => {
      for (;;) await locks.acquire(name, { waitMs: 200 }).catch(() => {});
    });
  }
}

for (const [kind, store] of Object.entries(STORES)) {
  test(`${kind}: a distant holder keeps its permit while a long queue passes through the other`, async () => {
    const fleet = new Fleet(store, 10);
    const holder = fleet.acquire({ permits: 2, roundTripMs: 150 });
    await fleet.run(8_000);
    startWorkers(fleet, 120, (locks, clock) =>
      locks.semaphore("a", { permits: 2 }).request(ELECTION, () => sleep(clock, 80)),
    );
    await fleet.run(14_000);
    assert.deepEqual(fleet.failures, []);
    assert.ok(holder.lock.isHeld());
  });

  test(`${kind}: idle standbys do not depose a leader whose connection has become slow`, async () => {
    const fleet = new Fleet(store, 5);
    const leader = fleet.acquire();
    const standbys = Array.from({ length: 8 }, (_, n) => fleet.acquire({ afterMs: 2_000 + 375 * n }));
    await fleet.run(7_000);
    leader.roundTripMs = 600;
    await fleet.run(30_000);
    assert.deepEqual(fleet.failures, []);
    assert.deepEqual(fleet.queue, namesOf([leader, ...standbys]));
  });

  test(`${kind}: a holder that has become too slow for the gaps is warned while it still has its lock`, async (t) => {
    const fleet = new Fleet(store, 5);
    // Each name causes only one warning.
    const name = `slow-${kind}`;
    const holder = fleet.start(async (locks, member) => (member.lock = await locks.acquire(name, ELECTION)));
    await fleet.run(2_000);
    startImpatientWaiters(fleet, name);
    holder.roundTripMs = 900;
    const { mock } = t.mock.method(process, "emitWarning", () => {});
    await fleet.until(20_000, () => mock.calls.some((call) => /renewal of lock .* is late/.test(call.arguments[0])));
    assert.equal(holder.lock.signal.aborted, false);
  });

  test(`${kind}: a distant client gets its turn among processes that release and request at once`, async () => {
    const fleet = new Fleet(store, 10);
    for (let n = 0; n < 2; n++) {
      startWorkers(fleet, 4, async (locks, clock) => {
        for (;;) await locks.request("a", ELECTION, () => sleep(clock, 20));
      });
    }
    await fleet.run(1_000);
    const distant = fleet.acquire({ roundTripMs: 100 });
    await fleet.until(5_000, () => distant.lock !== undefined);
  });

  for (const before of ["free", "held"]) {
    test(`${kind}: waiters leave a gap for the first renewal of a lock that was ${before}`, async () => {
      const fleet = new Fleet(store, 40);
      // Like a Role with resourceNames, which cannot claim a turn.
      const library = libraryWith((backend) => ({
        read: (key) => (key.startsWith("turn/") ? Promise.reject(new Error("denied")) : backend.read(key)),
      }));
      if (before === "held") fleet.acquire({ holdMs: 20_000 });
      const holder = fleet.acquire({ afterMs: 500, roundTripMs: 300, library });
      await fleet.until(30_000, () => holder.lock !== undefined);
      startImpatientWaiters(fleet);
      await fleet.run(10_000);
      assert.deepEqual(fleet.failures, []);
      assert.ok(holder.lock.isHeld());
    });
  }

  test(`${kind}: waiters keep their order while they leave gaps for a dead holder`, async () => {
    const fleet = new Fleet(store, 5);
    const holder = fleet.acquire({ roundTripMs: 250, options: {} });
    await fleet.run(45_000);
    const waiters = Array.from({ length: 8 }, (_, index) => fleet.acquire({ afterMs: 370 * index, holdMs: 10 }));
    await fleet.run(7_000);
    holder.process.kill();
    await fleet.run(35_000);
    assert.deepEqual(namesOf(fleet.granted), namesOf([holder, ...waiters]));
  });

  test(`${kind}: a waiter gives the holder time to stop if the record is deleted during a long outage`, async () => {
    const fleet = new Fleet(store, 10);
    const holder = fleet.acquire({ options: { ttlMs: 120_000 } });
    const waiter = fleet.acquire({ afterMs: 1_000 });
    await fleet.run(2_000);
    waiter.process.pause(15_000);
    holder.process.pause(16_000);
    await fleet.run(14_000);
    fleet.server.delete("lock/a");
    await fleet.until(35_000, () => waiter.lock !== undefined);
    assert.ok(waiter.grantedAtMs - holder.lostAtMs >= 25_000);
  });
}

test("a renewal counts if the backend reports a conflict with the write that followed it", async () => {
  const fleet = new Fleet(STORES.mongodb, 40);
  // Like a batch on MongoDB, which needs two more commands to learn the result for a contended record.
  const library = libraryWith((backend) => ({
    async swap(key, expected, change) {
      const result = await backend.swap(key, expected, change);
      await backend.read(key);
      const current = await backend.read(key);
      return current.version === result.version ? result : { ok: false, current, nowMs: current.nowMs };
    },
  }));
  const holder = fleet.acquire({ library });
  await fleet.run(8_000);
  startImpatientWaiters(fleet);
  await fleet.run(25_000);
  assert.deepEqual(fleet.failures, []);
  assert.ok(holder.lock.isHeld());
});

test("a holder notices at once the restore of a copy that was made while its watch was interrupted", async () => {
  const fleet = new Fleet(STORES.kubernetes, 10);
  const subscription = { isInterrupted: false };
  const library = libraryWith(({ watch }) => ({
    watch(key, changed) {
      subscription.changed = changed;
      return watch(key, (record) => subscription.isInterrupted || changed(record));
    },
  }));
  const holder = fleet.acquire({ options: {}, library });
  await fleet.run(12_000);
  subscription.isInterrupted = true;
  await fleet.run(10_000);
  const { body } = fleet.server.read("lock/a");
  await fleet.run(10_000);
  subscription.isInterrupted = false;
  holder.process.after(0, () => subscription.changed());
  await fleet.run(500);
  assert.ok(holder.lock.isHeld());
  fleet.server.write("lock/a", { body });
  await fleet.until(100, () => holder.lostAtMs !== undefined);
});
