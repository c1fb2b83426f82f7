/** `scheduleJob` with `every`, on the manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, describeJob, scheduleJob } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

function fleet(t, time) {
  const clock = new ManualClock({ wallMs: Date.parse(time) });
  const [runs, warnings] = [[], []];
  const open = async () => {
    const locks = await connect(memory({ clock, name: t.name }));
    t.after(() => locks.close());
    return locks;
  };
  const work = (_, { startMs }) => runs.push({ startMs, lateMs: clock.wallMs() - startMs });
  const start = async (options) => {
    const stop = new AbortController();
    const onWarning = ({ message }) => warnings.push(message);
    const schedule = scheduleJob(await open(), "job", { ...options, onWarning, signal: stop.signal }, work);
    await clock.advance(1_000);
    return () => (stop.abort(), schedule);
  };
  const times = () => runs.map(({ startMs }) => new Date(startMs).toISOString().slice(11, 16)).join(" ");
  return { clock, open, start, work, runs, times, warnings };
}

test("replicas that start at different times share the ticks, in any time zone of the host", async (t) => {
  const { TZ } = process.env;
  t.after(() => (TZ === undefined ? delete process.env.TZ : (process.env.TZ = TZ)));
  const { clock, start, runs, times, warnings } = fleet(t, "2027-01-12T00:10Z");
  for (const zone of ["UTC", "Asia/Kolkata", "Europe/Berlin"]) {
    process.env.TZ = zone;
    await start({ every: "150m" });
    await clock.advance(17 * MINUTE);
  }
  await clock.advance(8 * HOUR);
  assert.equal(times(), "02:30 05:00 07:30");
  assert.deepEqual([runs.filter(({ lateMs }) => lateMs > 1_000), warnings], [[], []]);
});

for (const [change, from, expected] of [
  // 02:30 is skipped in the first row, and repeated in the second.
  ["forward", "2027-03-27T22:30Z", "23:00 01:30 03:00 05:30"],
  ["back", "2029-10-27T21:30Z", "22:00 00:30 04:00"],
]) {
  test(`an interval in local time has each tick once when the clock goes ${change}`, async (t) => {
    const { clock, start, runs, times, warnings } = fleet(t, from);
    await start({ every: "150m", timeZone: "Europe/Berlin" });
    for (let step = 0; step < 8 * 3; step++) {
      await clock.advance(20 * MINUTE);
      await start({ every: "150m", timeZone: "Europe/Berlin" });
    }
    assert.equal(times(), expected);
    assert.deepEqual([runs.filter(({ lateMs }) => lateMs < 0 || lateMs > 1_000), warnings], [[], []]);
  });
}

test("a missed tick makes the job overdue, and is caught up", async (t) => {
  const { clock, open, start, times } = fleet(t, "2027-01-12T01:20Z");
  const monitor = await open();
  const stop = await start({ every: "90m" });
  await clock.advance(HOUR);
  await stop();
  await clock.advance(HOUR);
  const { schedule, isOverdue } = await describeJob(monitor, "job");
  assert.deepEqual([schedule, isOverdue], [{ period: "90m" }, true]);
  await start({ every: "90m", catchUpMs: HOUR });
  assert.equal(times(), "01:30 03:00");
});

for (const before of [{ every: "1h" }, { cron: "0 * * * *", timeZone: "UTC" }]) {
  test(`a replica with a new interval does not repeat the tick of ${JSON.stringify(before)}`, async (t) => {
    const { clock, start, times } = fleet(t, "2027-01-12T00:50Z");
    const stop = await start(before);
    await clock.advance(20 * MINUTE);
    await stop();
    await start({ every: "30m", catchUpMs: HOUR });
    await clock.advance(30 * MINUTE);
    assert.equal(times(), "01:00 01:30");
  });
}

test("a host that calls oncePer with that period shares the job", async (t) => {
  const { clock, open, start, work, times } = fleet(t, "2027-01-12T01:20Z");
  await start({ every: "90m" });
  await clock.advance(11 * MINUTE);
  assert.equal((await (await open()).oncePer("job", "90m", work)).status, "done");
  assert.equal(times(), "01:30");
});

test("an invalid interval is refused", async (t) => {
  const locks = await fleet(t, "2027-01-12T00:00Z").open();
  for (const [options, message] of [
    [{}, /either cron.*or every/],
    [{ every: "1h", cron: "@hourly" }, /either cron.*or every/],
    ...["90", "32d", 0, 90, NaN, null].map((every) => [{ every }, /^every must be between 100ms and 31d/]),
    [{ every: "90m", timeZone: "Europe/Berlin" }, /at least 2h/],
  ]) {
    await assert.rejects(scheduleJob(locks, "job", options, assert.fail), { code: "CONFIG", message });
  }
});
