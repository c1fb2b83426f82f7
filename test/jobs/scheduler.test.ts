/** `scheduleJob` on replicas that share a manual clock, which starts at 2025-01-01T00:00:00Z. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { EngineUnavailableError, listJobs, scheduleJob } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { connect as connectSlim } from "../../src/slim.ts";
import { createWorld, watchWarnings } from "../core/unreliable-store.ts";
import { crash, createFleet, DAY, HOUR, HOURLY, MINUTE, never, TEN_MINUTES } from "./replicas.ts";

// The first test, so that the parser is not loaded yet.
test("a manual clock that advances at once misses no tick", async () => {
  const { clock, join } = createWorld();
  const { locks } = await join();
  let runs = 0;
  const schedule = scheduleJob(locks, "job", HOURLY, () => runs++);
  await clock.advance(3 * HOUR);
  assert.equal(runs, 3);
  await Promise.all([locks.close(), schedule]);
  assert.deepEqual([clock.timers, clock.keptAliveBy], [0, 0]);
});

test("each tick runs punctually on one replica, also just after the start", async () => {
  const { clock, startThree, runs, times, reports } = createFleet();
  await clock.advance(HOUR - 500);
  const [{ locks }] = await startThree();
  await clock.advance(2 * HOUR + MINUTE);
  assert.deepEqual([times(), reports], [["01:00", "02:00", "03:00"], []]);
  assert.ok(runs.every(({ lateMs }) => lateMs === 0));
  assert.deepEqual((await listJobs(locks))[0].schedule, HOURLY);
  assert.equal((await locks.oncePer("job", HOURLY, assert.fail)).status, "done");
});

test("an abort or a shutdown ends the schedule after the run in progress", async () => {
  for (const how of ["abort", "close"]) {
    const { clock, start, times, reports } = createFleet();
    const stop = new AbortController();
    const { locks, schedule } = await start({ signal: stop.signal }, (lock) => sleep(clock, MINUTE, lock.signal));
    await clock.advance(HOUR + 1);
    if (how === "abort") stop.abort();
    else void locks.close({ finishMs: HOUR });
    await clock.advance(1_000);
    assert.equal(schedule.status, "pending");
    await clock.advance(2 * HOUR);
    assert.deepEqual([schedule.status, times(), reports, clock.keptAliveBy], ["resolved", ["01:00"], [], 0]);
  }
});

test("an outage is retried until the next tick, and then reported", async () => {
  const { clock, start, times, reports } = createFleet();
  const { link } = await start({}, undefined, { storeWaitMs: 500 });
  link.isDown = true;
  await clock.advance(3 * HOUR - MINUTE);
  link.isDown = false;
  await clock.advance(2 * MINUTE);
  assert.deepEqual(
    [times(), reports],
    [
      ["02:00", "03:00"],
      ["ENGINE_UNAVAILABLE", "MISSED_TICK"],
    ],
  );
});

const FAULTS = {
  "a short outage": ({ link }, clock) => {
    link.isDown = true;
    clock.after(5_000, () => (link.isDown = false));
  },
  "an outage that outlasts the lease": ({ link }, clock) => {
    link.isDown = true;
    clock.after(2 * MINUTE, () => (link.isDown = false));
  },
  "a graceful shutdown": ({ locks }) => queueMicrotask(() => locks.detach(() => locks.close({ finishMs: 5_000 }))),
  "an immediate shutdown": ({ locks }) => queueMicrotask(() => locks.detach(() => locks.close())),
};

for (const [name, inject] of Object.entries(FAULTS)) {
  test(`${name} at any command neither repeats a tick nor drops it silently`, async () => {
    const dropped = [];
    for (let position = 1, commands = 0; commands >= position - 1; position++) {
      const { clock, start, runs, reports } = createFleet();
      const [first, second] = [await start(TEN_MINUTES), await start(TEN_MINUTES)];
      [first.link.latencyMs, second.link.latencyMs, commands] = [1, 5, 0];
      first.link.calls.push = () => ++commands === position && inject(first, clock);
      await clock.advance(19 * MINUTE);
      assert.ok(runs.length === 1 || (runs.length === 0 && reports.length > 0), `command ${position}`);
      if (runs.length === 0) dropped.push(position);
    }
    // Only a lock that is lost between the record and its confirmation costs the run.
    assert.ok(dropped.length <= (/outlasts|immediate/.test(name) ? 4 : 0), dropped.join());
  });
}

test("a replica that stops while its tick waits for the store warns", async () => {
  const { clock, start, runs, reports } = createFleet();
  const stop = new AbortController();
  const { link, schedule } = await start({ signal: stop.signal });
  link.isDown = true;
  await clock.advance(HOUR + MINUTE);
  stop.abort();
  await clock.settle();
  assert.deepEqual([schedule.status, runs, reports], ["resolved", [], ["HOLDFAST_JOB_SKIPPED"]]);
});

test("a flush of the store during a run does not make another replica repeat it", async () => {
  const { clock, join, startThree, times } = createFleet();
  const { engine } = await join();
  await startThree({}, () => sleep(clock, 10 * MINUTE));
  await clock.advance(HOUR + MINUTE);
  for (const name of await Array.fromAsync(engine.names(""))) {
    for (const { token } of await engine.inspect(name)) await engine.evict(name, token, 0);
  }
  await clock.advance(HOUR);
  assert.deepEqual(times(), ["01:00", "02:00"]);
});

test("a failed run is reported once and not repeated, even if its error looks like an outage", async () => {
  const { clock, startThree, times, reports } = createFleet();
  await startThree({}, () => Promise.reject(new EngineUnavailableError("another store is down")));
  await clock.advance(2.5 * HOUR);
  assert.deepEqual([times(), reports], [["01:00", "02:00"], Array(2).fill("ENGINE_UNAVAILABLE")]);
});

test("without a working listener, a failure becomes a process warning", async (t) => {
  const warnings = watchWarnings(t, "HOLDFAST_JOB_FAILED");
  for (const onError of [undefined, () => Promise.reject(new Error("no logger"))]) {
    const { clock, start, runs } = createFleet();
    await start({ onError, onWarning: undefined }, () => Promise.reject(new Error("no disk")));
    await clock.advance(2 * HOUR);
    assert.equal(runs.length, 2);
  }
  assert.match(warnings.join(), /T01:00:00Z failed: no disk.*T02:00:00Z failed: no disk.*onError failed: no logger/);
});

test("with retryFailed, another replica takes over a run that failed or crashed", async () => {
  for (const fault of [() => assert.fail("failed"), crash]) {
    const { clock, startThree, runs, times } = createFleet();
    await startThree({ retryFailed: true }, (_, replica) => runs.length === 1 && fault(replica));
    await clock.advance(1.9 * HOUR);
    assert.deepEqual(times(), ["01:00", "01:00"]);
    assert.notEqual(runs[0].replica, runs[1].replica);
  }
});

test("with retryFailed alone, the retries back off until the next tick", async () => {
  const { clock, startThree, runs, reports } = createFleet();
  await startThree({ retryFailed: true }, () => Promise.reject(new Error("failed")));
  await clock.advance(1.9 * HOUR);
  const seconds = runs.map(({ lateMs }) => Math.round(lateMs / 1_000));
  assert.deepEqual([seconds, reports], [[0, 5, 15, 35, 75, 155, 315, 635, 1_275, 2_555], Array(10).fill("failed")]);
});

test("with retryFailed, a replica does not repeat work that it could not record", async () => {
  const { clock, start, runs, reports } = createFleet();
  await start({ retryFailed: true }, (_, replica) => FAULTS["an outage that outlasts the lease"](replica, clock));
  await clock.advance(1.9 * HOUR);
  assert.deepEqual([runs.length, reports.length], [1, 1]);
});

test("a tick behind a long run waits until the next, and a series of skipped ticks is reported at its start and end", async () => {
  for (const [waitMs, runMs, expected, skips] of [
    [undefined, 15 * MINUTE, ["00:10", "00:20", "00:30", "00:40", "00:50"], 0],
    [undefined, 35 * MINUTE, ["00:10", "00:40", "00:50"], 2],
    [undefined, DAY, ["00:10"], 1],
    [5_000, 15 * MINUTE, ["00:10", "00:30", "00:40", "00:50"], 1],
    [0, DAY, ["00:10"], 1],
  ]) {
    const { clock, start, runs, times, reports } = createFleet();
    await start({ ...TEN_MINUTES, waitMs }, () => runs.length === 1 && sleep(clock, runMs));
    await clock.advance(59 * MINUTE);
    assert.deepEqual([times(), reports], [expected, Array(skips).fill("MISSED_TICK")]);
  }
});

test("close awaits the report of a run that failed after the schedule's signal aborted", async () => {
  const { clock, start } = createFleet();
  const [stop, events] = [new AbortController(), []];
  const onError = () => sleep(clock, 500).then(() => events.push("logged"));
  const { locks, schedule } = await start({ signal: stop.signal, onError }, () => {
    stop.abort();
    throw new Error("failed");
  });
  await clock.advance(HOUR);
  assert.equal(schedule.status, "resolved");
  void locks.close().then(() => events.push("closed"));
  await clock.advance(MINUTE);
  assert.deepEqual(events, ["logged", "closed"]);
});

test("retries with retryDelayMs end at the next tick, which starts without a pause", async () => {
  const { clock, startThree, runs, reports } = createFleet();
  await startThree({ retryFailed: true, retryDelayMs: 5 * MINUTE }, () => Promise.reject(new Error("failed")));
  await clock.advance(2 * HOUR + 6 * MINUTE);
  const minutes = runs.map(({ lateMs }) => Math.floor(lateMs / MINUTE));
  assert.deepEqual([minutes, reports], [[0, 5, 15, 35, 0, 5], Array(6).fill("failed")]);
});

test("a replica that reaches the lock just after a failed run waits for the pause, and then retries", async () => {
  const { clock, start, runs } = createFleet();
  const options = { retryFailed: true, retryDelayMs: 5 * MINUTE };
  const slow = await start(options);
  const failing = await start(options, () => Promise.reject(new Error("failed")));
  const oncePer = slow.locks.oncePer.bind(slow.locks);
  const statuses = [];
  slow.locks.oncePer = async (...parameters) => {
    await sleep(clock, 1_000);
    const result = await oncePer(...parameters);
    statuses.push(result.status);
    return result;
  };
  await clock.advance(HOUR + MINUTE);
  await failing.locks.close();
  await clock.advance(10 * MINUTE);
  const minutes = runs.map(({ lateMs }) => Math.floor(lateMs / MINUTE));
  assert.deepEqual([statuses, minutes, runs[1]?.replica === slow], [["running", "ran"], [0, 5], true]);
});

test("maxHoldMs reports a hung run at once, and only once", async () => {
  const { clock, start, runs, reports } = createFleet();
  await start({ maxHoldMs: MINUTE }, () => runs.length === 1 && never());
  await clock.advance(HOUR + MINUTE);
  assert.deepEqual(reports, ["LOCK_LOST"]);
  await clock.advance(2 * HOUR);
  assert.deepEqual([runs.length, reports], [3, ["LOCK_LOST"]]);
});

test("a run that dies is reported once, by the next run or by a replica that starts", async () => {
  for (const restarts of [0, 2]) {
    const { clock, start, startThree, runs, times, messages } = createFleet();
    await startThree({}, (_, replica) => runs.length === 1 && crash(replica));
    await clock.advance(HOUR + 1_000);
    const fromOthers = () => messages.filter((message) => /recorded no end/.test(message));
    for (let count = 0; count < restarts; count++) await start();
    await clock.advance(MINUTE);
    assert.equal(fromOthers().length, Math.min(restarts, 1));
    await clock.advance(2 * HOUR);
    assert.deepEqual([times(), fromOthers().length], [["01:00", "02:00", "03:00"], 1]);
    assert.match(fromOthers()[0], /^2025-01-01T01:00:00Z .*process died/);
  }
});

test("a tick that has come is reported if the stop overtakes its timer", async () => {
  const { clock, start, runs, reports } = createFleet();
  const { locks, schedule } = await start();
  clock.jumpWall(HOUR + 1_000);
  await locks.close();
  await clock.settle();
  assert.deepEqual([schedule.status, runs, reports], ["resolved", [], ["HOLDFAST_JOB_SKIPPED"]]);
});

test("ticks follow daylight saving time and intervals beyond the longest timer", async () => {
  for (const [from, cron, days, expected] of [
    ["2025-03-30", "30 2 * * *", 2, ["03-30T03:00:00+02:00", "03-31T02:30:00+02:00"]],
    ["2025-10-26", "30 2 * * *", 2, ["10-26T02:30:00+02:00", "10-27T02:30:00+01:00"]],
    ["2025-10-26", "30 * * * *", 1 / 12, ["10-26T02:30:00+02:00", "10-26T02:30:00+01:00"]],
    ["2025-01-02", "@monthly", 31, ["02-01T00:00:00+01:00"]],
  ]) {
    const { clock, start, runs, reports } = createFleet();
    clock.jumpWall(Date.parse(from) - clock.wallMs());
    await start({ cron, timeZone: "Europe/Berlin" });
    await clock.advance(days * DAY);
    assert.deepEqual([runs.map(({ key }) => key.slice(5)), reports], [expected, []]);
    assert.ok(runs.every(({ lateMs }) => lateMs === 0));
  }
});

test("after a suspend, only the latest tick runs", async () => {
  const { clock, start, times, reports } = createFleet();
  await start();
  clock.jumpWall(5.5 * HOUR);
  await clock.advance(0.5 * HOUR);
  assert.deepEqual(
    [times(), reports],
    [
      ["05:00", "06:00"],
      ["HOLDFAST_JOB_SKIPPED", "MISSED_TICK"],
    ],
  );
});

test("a clock that goes back repeats no tick, even after its record has expired", async () => {
  const { clock, start, times, reports } = createFleet();
  await start({ cron: "* * * * *" });
  await clock.advance(90 * MINUTE);
  clock.jumpWall(-80 * MINUTE);
  await clock.advance(82 * MINUTE);
  assert.deepEqual([times().length, new Set(times()).size, reports], [92, 92, ["HOLDFAST_JOB_CLOCK"]]);
});

test("the schedule continues after a clock that was far ahead is corrected", async () => {
  const { clock, start, runs } = createFleet();
  await start();
  clock.jumpWall(365 * DAY);
  await clock.advance(MINUTE);
  clock.jumpWall(-365 * DAY);
  await clock.advance(HOUR);
  assert.equal(runs.at(-1).key, "2025-01-01T01:00:00Z");
});

test("a wrapper's prefix applies to the job", async () => {
  const { clock, join } = createWorld();
  const { locks } = await join();
  const wrapper = {
    oncePer: (name, ...rest) => locks.oncePer(`tenant/${name}`, ...rest),
    jobStatus: (name, ...rest) => locks.jobStatus(`tenant/${name}`, ...rest),
  };
  void scheduleJob(wrapper, "job", HOURLY, () => {});
  await clock.advance(HOUR);
  assert.equal((await listJobs(locks))[0].name, "tenant/job");
});

test("invalid arguments are refused before the first tick", async () => {
  const { locks } = await createWorld().join();
  for (const [option, values] of Object.entries({
    cron: [undefined, "61 * * * *", "0 0 30 2 *"],
    catchUpMs: [-1, NaN, "1h", null],
    retryDelayMs: [0, NaN, Infinity, "1m", null, 1_000],
    period: ["1d"],
    at: [0],
    ttlMs: [30],
    waitMs: [-1],
    signal: [{}],
    retryFailed: [3],
    onError: [true],
  })) {
    for (const value of values) {
      await assert.rejects(scheduleJob(locks, "job", { ...HOURLY, [option]: value }, never), new RegExp(option));
    }
  }
  await assert.rejects(scheduleJob(locks, "job", "@daily", never), /options such as/);
  await assert.rejects(scheduleJob({}, "job", HOURLY, never), /must be a lock manager/);
  await assert.rejects(scheduleJob(await connectSlim(memory()), "job", HOURLY, never), /connectWithJobs/);
});
