/** The cost of many jobs that start together or share a tick. */
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, scheduleJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { track } from "../core/unreliable-store.ts";
import { createFleet, MINUTE } from "./replicas.ts";

const ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Sydney"];

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc");

function heapMb(): number {
  collect();
  return process.memoryUsage().heapUsed / 1e6;
}

for (const [kind, scheduleOf] of Object.entries({
  "one expression": () => ({ cron: "30 3 * * *", timeZone: "Europe/Berlin" }),
  "different expressions": (n) => ({ cron: `${n % 60} ${Math.floor(n / 60)} * * *`, timeZone: ZONES[n % 5] }),
})) {
  test(`a thousand schedules with ${kind} fit in 20 MB`, async (t) => {
    const clock = new ManualClock({ wallMs: Date.parse("2027-01-12T00:00:10Z") });
    const locks = await connect(memory({ clock }));
    const beforeMb = heapMb();
    const schedules = Array.from({ length: 1_000 }, (_, n) => scheduleJob(locks, `job ${n}`, scheduleOf(n), () => {}));
    await clock.advance(5_000);
    const usedMb = heapMb() - beforeMb;
    await locks.close();
    await Promise.all(schedules);
    t.diagnostic(`${usedMb.toFixed(1)} MB`);
    assert.ok(usedMb < 20, `${usedMb} MB`);
  });
}

const JOBS = 300;
const LANES = 256;
const tenant = new AsyncLocalStorage();

/** Schedules `JOBS` jobs, and stops a millisecond before their tick. */
async function beforeSharedTick(work) {
  const { clock, join } = createFleet();
  const { locks, link } = await join();
  const reports = [];
  const report = ({ message }) => reports.push(message);
  const stops = Array.from({ length: JOBS }, () => new AbortController());
  const schedules = stops.map(({ signal }, n) =>
    tenant.run(`job ${n}`, () =>
      track(scheduleJob(locks, `job ${n}`, { cron: "* * * * *", signal, onError: report, onWarning: report }, work)),
    ),
  );
  await clock.advance(MINUTE - 1);
  link.calls.length = 0;
  return { clock, link, reports, stops, schedules };
}

test("a shared tick bounds the steps before the callbacks, and not the callbacks, which keep their context", async () => {
  let started = 0;
  const { clock, link, reports } = await beforeSharedTick(({ name }) => {
    if (tenant.getStore() === name) started++;
    return new Promise(() => {});
  });
  link.latencyMs = 10;
  await clock.advance(5);
  assert.equal(new Set(link.calls.map(([, name]) => /job \d+/.exec(name)?.[0]).filter(Boolean)).size, LANES);
  await clock.advance(1_000);
  assert.deepEqual([started, reports], [JOBS, []]);
});

test("the jobs of a shared tick all run after an outage, once", async () => {
  let runs = 0;
  const { clock, link, reports } = await beforeSharedTick(() => runs++);
  link.isDown = true;
  await clock.advance(1_000);
  link.isDown = false;
  await clock.advance(10_000);
  assert.deepEqual([runs, reports], [JOBS, []]);
});

test("a schedule that stops while its tick waits for a turn ends at once, and reports the tick", async () => {
  let runs = 0;
  const { clock, link, reports, stops, schedules } = await beforeSharedTick(() => runs++);
  link.latencyMs = 100;
  await clock.advance(5);
  const begun = new Set(link.calls.map(([, name]) => name));
  const waiting = stops.findIndex((_, n) => !begun.has(`job ${n}`));
  stops[waiting].abort();
  await clock.advance(1);
  assert.equal(schedules[waiting].status, "resolved");
  link.latencyMs = 0;
  await clock.advance(1_000);
  assert.deepEqual([runs, reports.length], [JOBS - 1, 1]);
  assert.match(reports[0], /stopped while period .* was waiting to run/);
});
