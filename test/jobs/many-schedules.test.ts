/** The memory of many schedules that start together. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, scheduleJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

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
