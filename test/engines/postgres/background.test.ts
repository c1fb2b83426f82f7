/** When polling, sweeping and schema recovery use the database, on a manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SchemaRecovery } from "../../../src/core/lease/sql/schema-recovery.ts";
import { Sweeper } from "../../../src/core/lease/sweeper.ts";
import { ActiveRequests } from "../../../src/engines/postgres/active-requests.ts";
import { RecentReleases } from "../../../src/engines/postgres/recent-releases.ts";
import { arrayOf } from "../../../src/engines/postgres/statements.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { leaseRequest } from "../store-model.ts";
import { warningsOf } from "./database.ts";

test("polling stops for a withdrawn request despite a late answer, and for any request when its lease expires", async () => {
  const clock = new ManualClock();
  const polled: string[] = [];
  const send = async ([waiters]) => (polled.push(waiters), { granted: [], minHolds: [] });
  const active = new ActiveRequests({ clock, pollsWaiters: () => true, send, check() {} });
  for (const requestId of ["withdrawn", "forgotten"]) {
    active.add(leaseRequest("name", { requestId }));
    active.remove("withdrawn");
    active.answered(requestId, { state: "pending", ttlMs: 1_000, recheckMs: null });
  }
  await clock.advance(1_000);
  assert.deepEqual(new Set(polled.splice(0)), new Set([arrayOf(["forgotten"])]));
  await clock.advance(10_000);
  assert.deepEqual(polled, []);
});

test("a client sweeps when it connects and when it is used, but not while idle", async () => {
  const clock = new ManualClock();
  let sweeps = 0;
  const sweeper = new Sweeper(clock, 3_600_000, async () => {
    sweeps++;
    return null;
  });
  await sweeper.start();
  sweeper.touch();
  await clock.advance(86_400_000);
  assert.equal(sweeps, 1);
  sweeper.touch();
  sweeper.touch();
  assert.equal(sweeps, 2);
});

test("missing tables are recreated only after the longest lease in use", async (t) => {
  const clock = new ManualClock();
  const warnings = warningsOf(t);
  let exists = true;
  const repair = async () => void (exists = true);
  const recovery = new SchemaRecovery({ clock, engine: "postgres", isMissing: () => !exists, repair, checkAll() {} });
  const send = async () => (exists ? ({ state: "held", token: 1n, ttlMs: 1 } as const) : assert.fail());
  const request = async (changes = {}) =>
    (await recovery.request(leaseRequest("name", { ttlMs: 1_000, ...changes }), send)).state;
  const holder = leaseRequest("long", { ttlMs: 60_000 });
  await recovery.request(holder, send);
  exists = false;
  assert.equal(await request(), "gone");
  assert.equal((await recovery.renew([holder], assert.fail))[0]?.state, "gone");
  await clock.advance(59_999);
  assert.equal(await request(), "pending");
  await assert.rejects(request({ wait: false }), { code: "ENGINE_UNAVAILABLE" });
  await clock.advance(1);
  assert.equal(await request(), "held");
  assert.deepEqual(warnings, ["HOLDFAST_TABLES_MISSING"]);
});

test("a release just before a disconnect is repeated until it succeeds; an older one waits for the next request", async () => {
  const clock = new ManualClock();
  const sent: string[] = [];
  const releases = new RecentReleases(clock, async (name) => assert.ok(sent.push(name) > 1));
  for (const [name, idleMs] of [
    ["recent", 0],
    ["old", 5_000],
  ] as const) {
    releases.add(name, "id");
    await clock.advance(idleMs);
    releases.repeatAll();
    await clock.advance(10_000);
  }
  assert.deepEqual(sent, ["recent", "recent"]);
  releases.flush();
  assert.equal(sent[2], "old");
});
