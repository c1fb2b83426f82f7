/** Two schedules with one name on one manager. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { scheduleJob } from "../../src/index.ts";
import { track } from "../core/unreliable-store.ts";
import { createFleet, HOUR, HOURLY } from "./replicas.ts";

async function stage() {
  const { clock, join } = createFleet();
  const { locks } = await join();
  const runs: string[] = [];
  async function schedule(label, { on = locks, name = "job", work = (): unknown => undefined, ...options } = {}) {
    const state = track(scheduleJob(on, name, { ...HOURLY, ...options }, () => (runs.push(label), work())));
    await clock.settle();
    return state;
  }
  const prefixed = (prefix) => ({
    oncePer: (name, ...rest) => locks.oncePer(prefix + name, ...rest),
    jobStatus: (name, ...rest) => locks.jobStatus(prefix + name, ...rest),
  });
  return { clock, runs, schedule, prefixed };
}

test("a second schedule is refused by its stored name, and the first continues", async () => {
  const { clock, runs, schedule, prefixed } = await stage();
  await schedule("north", { on: prefixed("north/") });
  await schedule("south", { on: prefixed("south/") });
  for (const options of [{ on: prefixed("north/") }, { name: "north/job", cron: undefined, every: "1d" }]) {
    const { status, value } = await schedule("second", options);
    assert.equal(status, "CONFIG");
    assert.match(value.message, /"north\/job" is already scheduled/);
  }
  await clock.advance(2 * HOUR);
  assert.deepEqual(runs.toSorted(), ["north", "north", "south", "south"]);
});

test("a schedule whose signal has aborted is replaced, even during its last run", async () => {
  const { clock, runs, schedule } = await stage();
  const [stop, work] = [new AbortController(), Promise.withResolvers()];
  const old = await schedule("old", { signal: stop.signal, work: () => work.promise });
  await clock.advance(HOUR);
  stop.abort();
  const reloaded = await schedule("new");
  assert.deepEqual([old.status, reloaded.status], ["pending", "pending"]);
  work.resolve();
  await clock.advance(HOUR);
  // The end of the old schedule does not free the name.
  assert.deepEqual([old.status, runs, (await schedule("third")).status], ["resolved", ["old", "new"], "CONFIG"]);
});

test("a call that is invalid or already aborted neither takes nor frees the name", async () => {
  const { schedule } = await stage();
  const statuses = [];
  for (const options of [{ cron: "0 25 * * *" }, {}, { signal: AbortSignal.abort() }, {}])
    statuses.push(await schedule("job", options));
  assert.deepEqual(
    statuses.map(({ status }) => status),
    ["CONFIG", "pending", "resolved", "CONFIG"],
  );
});
