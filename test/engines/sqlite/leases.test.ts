/** Leases, reboots, minimum holds and tokens, on a manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Answer } from "../../../src/core/contract/lease-store.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { LockFile, renewOne, tokenOf } from "./stores.ts";

const DAY_MS = 24 * 60 * 60 * 1_000;

/** The recheck delay of a pending request. */
function recheckMs(answer: Answer): number {
  if (answer.state !== "pending") throw new Error(`expected to wait, but: ${answer.state}`);
  return answer.recheckMs ?? Infinity;
}

test("a waiter learns when its predecessor's lease expires, and is granted then", async (t) => {
  const file = new LockFile(t);
  const holder = await file.open();
  const waiter = await file.open();
  tokenOf(await holder.store.request(file.ask({ ttlMs: 1_000 })));
  const ask = file.ask();
  const again = recheckMs(await waiter.store.request(ask));
  assert.ok(again >= 1_000 && again <= 1_002, `asks again after ${again} ms`);
  await file.clock.advance(900);
  assert.equal((await renewOne(waiter, ask)).state, "pending");
  await file.clock.advance(again - 900);
  tokenOf(await renewOne(waiter, ask));
});

test("a renewal never shortens a lease, and never revives one", async (t) => {
  const file = new LockFile(t);
  const holder = await file.open();
  const ask = file.ask({ ttlMs: 10_000 });
  tokenOf(await holder.store.request(ask));
  await renewOne(holder, { ...ask, ttlMs: 100 });
  await file.clock.advance(9_000);
  tokenOf(await renewOne(holder, ask));
  await file.clock.advance(10_002);
  assert.deepEqual(await renewOne(holder, ask), { state: "gone", reason: "expired" });
});

test("an expired waiter is removed, and its successors are granted", async (t) => {
  const file = new LockFile(t);
  const [holder, lapsed, last] = [await file.open(), await file.open(), await file.open()];
  const first = file.ask({ ttlMs: DAY_MS });
  const token = tokenOf(await holder.store.request(first));
  const second = file.ask();
  const third = file.ask();
  await lapsed.store.request(second);
  await file.clock.advance(5_000);
  await last.store.request(third);
  await file.clock.advance(5_500);
  await holder.store.release("x", first.requestId, token);
  assert.equal((await renewOne(last, third)).state, "held");
  assert.deepEqual(await renewOne(lapsed, second), { state: "gone", reason: "expired" });
});

test("a stolen or evicted holder can learn the reason until its lease would have expired", async (t) => {
  const file = new LockFile(t);
  const [victim, thief] = [await file.open(), await file.open()];
  const stolen = file.ask({ ttlMs: 5_000 });
  tokenOf(await victim.store.request(stolen));
  const theft = file.ask({ steal: true });
  const token = tokenOf(await thief.store.request(theft));
  assert.deepEqual(await renewOne(victim, stolen), { state: "gone", reason: "stolen" });
  assert.equal(await victim.store.evict("x", token), true);
  assert.equal(await victim.store.evict("x", token), false);
  assert.deepEqual(await renewOne(thief, theft), { state: "gone", reason: "evicted" });
  await file.clock.block(DAY_MS); // `advance` would check the file twice in every second of that day
  const next = file.ask();
  tokenOf(await victim.store.request(next));
  await thief.store.request(file.ask({ steal: true }));
  assert.deepEqual(
    file.rows("SELECT request_id, reason FROM ended_request").map((row) => ({ ...row })),
    [{ request_id: next.requestId, reason: "stolen" }],
  );
});

test("a request repeated with the same id is queued once", async (t) => {
  const file = new LockFile(t);
  const [one, two] = [await file.open(), await file.open()];
  const first = file.ask();
  const second = file.ask();
  const token = tokenOf(await one.store.request(first));
  assert.equal(tokenOf(await one.store.request(first)), token);
  await two.store.request(second);
  assert.equal((await two.store.request(second)).state, "pending");
  assert.equal((await one.store.inspect("x")).length, 2);
});

test("a release with another token has no effect", async (t) => {
  const file = new LockFile(t);
  const [one, two] = [await file.open(), await file.open()];
  const first = file.ask();
  const token = tokenOf(await one.store.request(first));
  const second = file.ask();
  await two.store.request(second);
  await one.store.release("x", first.requestId, token - 1n);
  await one.store.release("x", "nobody", token);
  await two.store.release("x", second.requestId, token);
  assert.deepEqual(
    (await one.store.inspect("x")).map((entry) => entry.token),
    [token, null],
  );
});

test("after a reboot, an old holder expires one TTL after it is first observed", async (t) => {
  const file = new LockFile(t);
  const before = await file.open({ bootId: "boot 1" });
  tokenOf(await before.store.request(file.ask({ ttlMs: 2_000 })));
  // The clock restarts at the reboot, so the old times are meaningless.
  const clock = new ManualClock({ seed: 2, monotonicMs: 10 });
  const cron = await file.open({ bootId: "boot 2", clock });
  const ask = file.ask({ wait: false });
  assert.equal((await cron.store.request(ask)).state, "busy");
  await clock.advance(1_900);
  assert.equal((await cron.store.request(ask)).state, "busy");
  await clock.advance(110);
  // Any later connection of the same boot is granted, not only the first observer.
  const later = await file.open({ bootId: "boot 2", clock });
  tokenOf(await later.store.request(file.ask({ wait: false })));
});

test("a holder with another boot id is not considered crashed while it renews", async (t) => {
  const file = new LockFile(t);
  const there = await file.open({ bootId: "there" });
  const clock = new ManualClock({ seed: 3, monotonicMs: 10 });
  const here = await file.open({ bootId: "here", clock });
  const held = file.ask({ ttlMs: 1_000 });
  tokenOf(await there.store.request(held));
  const waiting = file.ask();
  await here.store.request(waiting);
  for (let turn = 0; turn < 6; turn++) {
    await file.clock.advance(400);
    await clock.advance(400);
    tokenOf(await renewOne(there, held));
    assert.equal((await renewOne(here, waiting)).state, "pending");
  }
  await clock.advance(900);
  assert.equal((await renewOne(here, waiting)).state, "pending");
  await clock.advance(110);
  tokenOf(await renewOne(here, waiting));
});

test("two machines that observe a crashed third one do not prevent each other's takeover", async (t) => {
  const file = new LockFile(t);
  const crashed = await file.open({ bootId: "third" });
  tokenOf(await crashed.store.request(file.ask({ ttlMs: 1_000 })));
  const clock = new ManualClock({ seed: 4, monotonicMs: 10 });
  const [left, right] = [await file.open({ bootId: "left", clock }), await file.open({ bootId: "right", clock })];
  const [one, two] = [file.ask({ wait: false }), file.ask({ wait: false })];
  assert.equal((await left.store.request(one)).state, "busy");
  await clock.advance(600);
  assert.equal((await right.store.request(two)).state, "busy");
  await clock.advance(500);
  tokenOf(await left.store.request(one));
});

test("a time too far ahead is treated as another clock's, even with the same boot id", async (t) => {
  const file = new LockFile(t, new ManualClock({ seed: 5, monotonicMs: DAY_MS }));
  const before = await file.open();
  tokenOf(await before.store.request(file.ask({ ttlMs: 1_000 })));
  const clock = new ManualClock({ seed: 6, monotonicMs: 10 });
  const after = await file.open({ clock });
  assert.equal((await after.store.request(file.ask({ wait: false }))).state, "busy");
  await clock.advance(1_010);
  tokenOf(await after.store.request(file.ask({ wait: false })));
});

test("a minimum hold outlives a reboot by the wall clock, and by no more than its own length", async (t) => {
  const file = new LockFile(t);
  const before = await file.open();
  const once = file.ask({ minHoldMs: 600_000 });
  const token = tokenOf(await before.store.request(once));
  await before.store.release("x", once.requestId, token);
  // The machine was down for five minutes.
  const clock = new ManualClock({ seed: 7, monotonicMs: 10, wallMs: file.clock.wallMs() + 300_000 });
  const after = await file.open({ bootId: "boot 2", clock });
  assert.equal((await after.store.request(file.ask({ wait: false }))).state, "busy");
  await clock.advance(299_000);
  assert.equal((await after.store.request(file.ask({ wait: false }))).state, "busy");
  await clock.advance(2_000);
  const next = file.ask({ wait: false, minHoldMs: 60_000 });
  const nextToken = tokenOf(await after.store.request(next));
  await after.store.release("x", next.requestId, nextToken);
  // The wall clock is an hour slow after the reboot, so the observed time bounds the hold.
  const slow = new ManualClock({ seed: 8, monotonicMs: 10, wallMs: clock.wallMs() - 3_600_000 });
  const last = await file.open({ bootId: "boot 3", clock: slow });
  assert.equal((await last.store.request(file.ask({ wait: false }))).state, "busy");
  await slow.advance(61_000);
  tokenOf(await last.store.request(file.ask({ wait: false })));
});

test("incident 21: unused names leave no rows, and tokens still increase", async (t) => {
  const file = new LockFile(t);
  const opened = await file.open();
  let last = 0n;
  for (let turn = 0; turn < 500; turn++) {
    const ask = file.ask({ name: `name ${turn}` });
    const token = tokenOf(await opened.store.request(ask));
    assert.ok(token > last);
    last = token;
    await opened.store.release(ask.name, ask.requestId, token);
  }
  for (const table of ["request", "foreign_request", "ended_request"]) {
    assert.deepEqual(file.rows(`SELECT * FROM ${table}`), [], table);
  }
});

test("incident 21: rows of crashed processes are deleted even if their names are never requested again", async (t) => {
  const file = new LockFile(t);
  const opened = await file.open();
  for (let turn = 0; turn < 100; turn++) await opened.store.request(file.ask({ name: `name ${turn}`, ttlMs: 1_000 }));
  await file.clock.advance(2_000);
  // Each connection sweeps a part.
  for (let turn = 0; turn < 5; turn++) await (await file.open()).store.close();
  assert.deepEqual(file.rows("SELECT name FROM request"), []);
});

test("incident 56: a wall clock jump in either direction neither expires nor extends a lease", async (t) => {
  const file = new LockFile(t);
  const [holder, other] = [await file.open(), await file.open()];
  tokenOf(await holder.store.request(file.ask({ ttlMs: 10_000 })));
  const ask = file.ask({ wait: false });
  file.clock.jumpWall(DAY_MS);
  assert.equal((await other.store.request(ask)).state, "busy");
  file.clock.jumpWall(-2 * DAY_MS);
  assert.equal((await other.store.request(ask)).state, "busy");
  await file.clock.advance(10_002);
  tokenOf(await other.store.request(ask));
});

test("incident 57: tokens increase although the wall clock goes back", async (t) => {
  const file = new LockFile(t);
  const opened = await file.open();
  let last = 0n;
  for (let turn = 0; turn < 20; turn++) {
    file.clock.jumpWall(turn % 2 === 0 ? -DAY_MS : DAY_MS / 2);
    const ask = file.ask({ name: turn % 3 === 0 ? "x" : "y" });
    const token = tokenOf(await opened.store.request(ask));
    assert.ok(token > last, `${token} after ${last}`);
    last = token;
    await opened.store.release(ask.name, ask.requestId, token);
  }
});

test("incident 64: a minimum hold keeps the name held after the release, and no longer", async (t) => {
  const file = new LockFile(t);
  const [job, other] = [await file.open(), await file.open()];
  const once = file.ask({ minHoldMs: 60_000 });
  const token = tokenOf(await job.store.request(once));
  await job.store.release("x", once.requestId, token);
  await job.store.close();
  const [entry] = await other.store.inspect("x");
  assert.equal(entry?.token, token);
  assert.ok(entry.remainingMs !== null && entry.remainingMs > 59_000);
  const waiting = file.ask();
  const again = recheckMs(await other.store.request(waiting));
  assert.ok(again >= 60_000 && again <= 60_002, `asks again after ${again} ms`);
  for (let left = again; left > 9_000; left -= 9_000) {
    await file.clock.advance(9_000);
    assert.equal((await renewOne(other, waiting)).state, "pending");
  }
  await file.clock.advance(9_000);
  tokenOf(await renewOne(other, waiting));
});

test("a withdrawn request keeps no minimum hold", async (t) => {
  const file = new LockFile(t);
  const opened = await file.open();
  const ask = file.ask({ minHoldMs: 60_000 });
  tokenOf(await opened.store.request(ask));
  await opened.store.withdraw("x", ask.requestId);
  tokenOf(await opened.store.request(file.ask({ wait: false })));
});

test("a connection with endsWithProcess remains usable after a release, also during its minimum hold", async (t) => {
  const file = new LockFile(t);
  const opened = await file.open({ endsWithProcess: true });
  const once = file.ask({ minHoldMs: 60_000 });
  await opened.store.release("x", once.requestId, tokenOf(await opened.store.request(once)));
  assert.equal((await opened.store.request(file.ask({ wait: false }))).state, "busy");
  const other = file.ask({ name: "y" });
  const token = tokenOf(await opened.store.request(other));
  await opened.store.release("y", other.requestId, token);
  assert.equal(file.rows("SELECT id FROM connection WHERE presence IS NOT NULL").length, 0);
});
