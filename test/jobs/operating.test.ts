/** Triggers, pauses, the last runs and the recorded time zone, on replicas that share a manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { recordEngine } from "../../src/core/index.ts";
import { connect, describeJob, forgetJob, pauseJob, resumeJob, scheduleJob, triggerJob } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { hideSecret } from "../../src/runtime/secrets.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { RecordServer } from "../core/record/memory-backend.ts";
import { track } from "../core/unreliable-store.ts";
import { crash, createFleet, DAY, HOUR, HOURLY, MINUTE } from "./replicas.ts";

const fail = () => Promise.reject(new Error("failed"));

for (const schedule of [HOURLY, { cron: undefined, timeZone: undefined, every: "1h" }]) {
  const kind = schedule.cron === undefined ? "an interval" : "an expression";

  test(`a trigger of ${kind} runs once with the latest tick, and makes up for its failure`, async () => {
    const { clock, start, startThree, runs, times, reports } = createFleet();
    const [{ locks }] = await startThree(schedule, () => runs.length === 1 && fail());
    await clock.advance(HOUR + MINUTE);
    assert.equal((await describeJob(locks, "job")).isFailed, true);
    const runKey = await triggerJob(locks, "job");
    await clock.advance(MINUTE);
    await start(schedule);
    await clock.advance(MINUTE);
    const { isFailed, isTriggered, lastRun } = await describeJob(locks, "job");
    assert.deepEqual([isFailed, isTriggered, lastRun.period], [false, false, runKey]);
    await clock.advance(HOUR);
    assert.deepEqual([times(), reports], [["01:00", "01:00", "02:00"], ["failed"]]);
  });

  test(`a paused job of ${kind} is silent, and continues with the tick after its resumption`, async () => {
    const { clock, start, startThree, times, reports } = createFleet();
    const [{ locks }] = await startThree(schedule, () => sleep(clock, times().length === 1 ? 3 * HOUR : 0));
    const flags = async () => {
      const job = await describeJob(locks, "job");
      return ["isPaused", "isRunning", "isFailed", "isOverdue"].filter((flag) => job[flag]).join();
    };
    await clock.advance(HOUR + MINUTE);
    assert.deepEqual([await pauseJob(locks, "job"), await pauseJob(locks, "job")], [true, false]);
    assert.equal(await flags(), "isPaused,isRunning");
    await clock.advance(5.5 * HOUR);
    await start(schedule);
    await clock.advance(MINUTE);
    assert.equal(await flags(), "isPaused");
    assert.deepEqual([await resumeJob(locks, "job"), await resumeJob(locks, "job")], [true, false]);
    await start(schedule);
    await clock.advance(10 * MINUTE);
    assert.equal(await flags(), "");
    await clock.advance(HOUR);
    assert.deepEqual([times(), reports], [["01:00", "07:00"], []]);
  });
}

test("a trigger waits for a run in progress and for a replica, but not for a resumption", async () => {
  const { clock, join, start, runs, reports } = createFleet();
  const { locks } = await join();
  const first = await start({}, () => sleep(clock, 10 * MINUTE));
  await clock.advance(HOUR + MINUTE);
  await pauseJob(locks, "job");
  await triggerJob(locks, "job");
  await triggerJob(locks, "job");
  await clock.advance(5 * MINUTE);
  assert.deepEqual([runs.length, (await describeJob(locks, "job")).isTriggered], [1, true]);
  await clock.advance(20 * MINUTE);
  assert.equal(runs.length, 2);
  await first.locks.close();
  await triggerJob(locks, "job");
  await clock.advance(2 * HOUR);
  await start();
  await clock.advance(MINUTE);
  assert.deepEqual([runs.length, reports], [3, []]);
});

test("a trigger still runs if another client takes the job's lock just before its attempt", async (t) => {
  const { clock, join, start, runs, reports } = createFleet();
  const [{ locks }, other] = [await start(), await join()];
  const oncePer = locks.oncePer.bind(locks);
  const whileLocked = (...args) => other.locks.request("job", () => oncePer(...args));
  const attempts = t.mock.method(locks, "oncePer", whileLocked, { times: 1 });
  await triggerJob(locks, "job");
  await clock.advance(10 * MINUTE);
  assert.deepEqual([attempts.mock.callCount(), runs.length, reports], [1, 1, []]);
});

test("a job that has been forgotten does not run its earlier trigger when it returns", async () => {
  const { clock, join, start, runs } = createFleet();
  await (await start()).locks.close();
  const { locks } = await join();
  await triggerJob(locks, "job");
  await forgetJob(locks, "job");
  await start();
  await clock.advance(MINUTE);
  assert.deepEqual([runs, (await describeJob(locks, "job")).isTriggered], [[], false]);
});

test("a trigger whose failed run is cleared does not run again", async () => {
  const { clock, start, runs } = createFleet();
  const { locks } = await start({}, fail);
  await triggerJob(locks, "job");
  await clock.advance(MINUTE);
  assert.equal((await locks.clearJob("job")).key, runs[0].key);
  await start();
  await clock.advance(MINUTE);
  assert.deepEqual([runs.length, (await describeJob(locks, "job")).isTriggered], [1, false]);
});

test("a trigger that is older than a day, or than a loss of the store, does not run", async () => {
  for (const [waitMs, intactMs, expected] of [
    [DAY + MINUTE, Infinity, []],
    [10 * MINUTE, MINUTE, ["HOLDFAST_JOB_SKIPPED"]],
  ]) {
    const { clock, join, start, runs } = createFleet();
    const [monthly, reports] = [{ cron: "@monthly", timeZone: "UTC" }, []];
    await (await start(monthly)).locks.close();
    const { locks, engine } = await join();
    await triggerJob(locks, "job");
    await clock.advance(waitMs);
    engine.intactMs = async () => intactMs;
    void scheduleJob(locks, "job", { ...monthly, onWarning: ({ code }) => reports.push(code) }, () => runs.push("ran"));
    await clock.advance(MINUTE);
    assert.deepEqual([runs, reports, (await describeJob(locks, "job")).isTriggered], [[], expected, false]);
  }
});

test("a manager polls once for all its schedules, and finds every trigger within ten seconds", async () => {
  const clock = new ManualClock();
  const server = new RecordServer(clock);
  let calls = 0;
  const open = (call) => connect(recordEngine(server.backend({ call }), { clock, checkConditions: false }));
  const [locks, operator] = [await open(async (run) => (calls++, run())), await open(async (run) => run())];
  const names = Array.from({ length: 120 }, (_, index) => `job ${index}`);
  const runs = [];
  for (const name of names) void scheduleJob(locks, name, { cron: "@monthly" }, () => runs.push(name));
  await clock.advance(2 * MINUTE);
  calls = 0;
  await clock.advance(MINUTE);
  assert.equal(calls, 12);
  // The second burst overflows the log of triggers.
  for (const triggered of [names.slice(0, 1), names]) {
    const triggers = track(Promise.all(triggered.map((name) => triggerJob(operator, name))));
    while (triggers.status === "pending") await clock.advance(10);
    await clock.advance(10_000);
    assert.deepEqual(runs.splice(0).map(String).sort(), triggered.toSorted());
  }
});

test("neither a manual run nor a pause moves the retries of a tick", async () => {
  const { clock, startThree, runs } = createFleet();
  const [{ locks }] = await startThree({ retryFailed: true, retryDelayMs: 10 * MINUTE, waitMs: 0 }, fail);
  await clock.advance(HOUR + MINUTE);
  const dueMs = clock.wallMs() + 9 * MINUTE;
  await locks.oncePer("job", { period: "1d", runKey: "manual" }, () => clock.advance(MINUTE));
  await triggerJob(locks, "job");
  await clock.advance(MINUTE);
  assert.equal((await describeJob(locks, "job")).nextRetryMs, dueMs);
  await clock.advance(8 * MINUTE);
  await pauseJob(locks, "job");
  assert.equal((await describeJob(locks, "job")).nextRetryMs, null);
  await clock.advance(29 * MINUTE);
  await resumeJob(locks, "job");
  await clock.advance(10 * MINUTE);
  assert.deepEqual(
    runs.map(({ lateMs }) => Math.floor(lateMs / MINUTE)),
    [0, 2, 10, 40],
  );
});

test("oncePer obeys a pause of any length, except for a manual run", async () => {
  const { clock, join } = createFleet();
  const { locks } = await join({ label: "operator" });
  const daily = { cron: "0 0 * * *", timeZone: "UTC", onWarning: assert.fail };
  await locks.oncePer("job", daily, () => {});
  await pauseJob(locks, "job");
  for (let month = 0; month < 6; month++) {
    await clock.advance(30 * DAY);
    assert.equal((await locks.oncePer("job", daily, assert.fail)).status, "paused");
  }
  assert.equal((await describeJob(locks, "job")).isPaused, true);
  assert.equal((await locks.oncePer("job", { period: "1d", runKey: "manual" }, () => {})).status, "ran");
  assert.equal((await locks.oncePer("job", { ...daily, backfill: true }, () => {})).status, "ran");
  await forgetJob(locks, "job");
  await clock.advance(DAY);
  assert.equal((await locks.oncePer("job", daily, () => {})).status, "ran");
});

test("a command that could have no effect is refused", async () => {
  const { locks } = await createFleet().join();
  for (const command of [triggerJob, pauseJob, resumeJob]) await assert.rejects(command(locks, "typo"), /not recorded/);
  await locks.oncePer("crontab", HOURLY, () => {});
  await assert.rejects(triggerJob(locks, "crontab"), /no replica to trigger/);
  await locks.oncePer("keyed", { period: "1d", runKey: "key" }, () => {});
  await assert.rejects(pauseJob(locks, "keyed"), /only uses run keys/);
});

for (const options of [HOURLY, { period: "1h" }, { period: "1d", runKey: "key" }]) {
  test(`an attempt after a run that failed or died is no success: ${JSON.stringify(options)}`, async () => {
    for (const [work, outcome] of [
      [fail, "failed"],
      [crash, "unknown"],
    ]) {
      const { clock, join } = createFleet();
      const [first, { locks }, warnings] = [await join(), await join(), []];
      track(first.locks.oncePer("job", options, () => work(first)));
      await clock.advance(MINUTE);
      for (const retryFailed of [false, true]) {
        const onWarning = ({ code }) => warnings.push(code);
        const result = await locks.oncePer("job", { ...options, retryFailed, onWarning }, assert.fail);
        assert.deepEqual([result.status, result.outcome], ["failed", outcome]);
      }
      assert.deepEqual(warnings, Array(2).fill("HOLDFAST_JOB_FAILED"));
    }
  });
}

test("oncePer warns as soon as maxHoldMs ends a hung run", async () => {
  const { clock, join } = createFleet();
  const warnings = [];
  const options = { ...HOURLY, maxHoldMs: MINUTE, onWarning: ({ code }) => warnings.push(code) };
  void (await join()).locks.oncePer("job", options, () => new Promise(() => {}));
  await clock.advance(MINUTE);
  assert.deepEqual(warnings, ["HOLDFAST_JOB_FAILED"]);
});

test("the last ten runs have their errors, without secrets and within the size of a record", async () => {
  class TaxError extends Error {}
  hideSecret("registered-secret");
  for (const [name, label, padding] of [
    ["job", "web-1", "x"],
    ["名".repeat(170), "名".repeat(100), "名"],
  ]) {
    const { clock, join } = createFleet();
    const { locks } = await join();
    for (let index = 0; index < 12; index++) {
      const message = `${index} postgres://app:hunter2@db\nregistered-secret \u001b ${padding.repeat(100_000)}`;
      const run = locks.oncePer(name, { ...HOURLY, label, onWarning: assert.fail }, () =>
        Promise.reject(new TaxError(message)),
      );
      await assert.rejects(run, TaxError);
      await clock.advance(HOUR);
    }
    const { runs, lastRun } = await describeJob(locks, name);
    assert.deepEqual([lastRun.error.name, lastRun.error.message.length], ["TaxError", 200]);
    assert.ok(lastRun.error.message.startsWith(String.raw`11 postgres://***@db *** \u001b `), lastRun.error.message);
    const expected = [11, 10, 9, 8, 7, 6, 5, 4, 3, 2].slice(0, name === "job" ? 10 : Math.max(runs.length, 2));
    assert.deepEqual(
      runs.map(({ error, by }) => [Number.parseInt(error.message), by.label]),
      expected.map((index) => [index, label]),
    );
  }
});

test("a recorded error has no credentials in their usual forms", async () => {
  const { locks } = await createFleet().join();
  for (const [index, [thrown, expected]] of [
    ["GET https://tax.example/rates?key=zq1&sig=zq2 gave 401", "GET https://tax.example/rates?*** gave 401"],
    ["Cannot clone https://zq1@git.example/a", "Cannot clone https://***@git.example/a"],
    ["no route to host=db password='zq1 zq2' user=app", "no route to host=db password=*** user=app"],
    ["Cannot run PGPASSWORD=zq1 pg_dump", "Cannot run PGPASSWORD=*** pg_dump"],
    ['rejected {"client_secret":"zq1","id":7}', 'rejected {"client_secret":***,"id":7}'],
    ["sent Authorization: Basic zq1, then Bearer zq2", "sent Authorization: *** then Bearer ***"],
    [{ status: 401, apiKey: "zq1" }, "{ status: 401, apiKey: *** }"],
    ["Unexpected token < at https://example.com/@a/b", "Unexpected token < at https://example.com/@a/b"],
  ].entries()) {
    const error = typeof thrown === "string" ? new Error(thrown) : thrown;
    await assert.rejects(locks.oncePer(`job ${index}`, HOURLY, () => Promise.reject(error)));
    assert.equal((await describeJob(locks, `job ${index}`)).lastRun.error.message, expected);
  }
});

test("a host without timeZone is refused if its zone gives other ticks than the recorded one", async (t) => {
  const { TZ = "UTC" } = process.env;
  t.after(() => (process.env.TZ = TZ));
  for (const [cron, hostZone, isRefused] of [
    ["0 9 * * *", "UTC", true],
    ["0 9 * * *", "Africa/Lagos", true], // Berlin's offset, but only in winter
    ["*/10 9-17 * * *", "UTC", true],
    ["0 9 * * *", "Europe/Paris", false],
    ["0 * * * *", "UTC", false],
  ]) {
    const { clock, join, start } = createFleet();
    const { locks } = await join();
    await (await start({ cron, timeZone: "Europe/Berlin" })).locks.close();
    process.env.TZ = hostZone;
    const attempt = track(locks.oncePer("job", { cron, onWarning() {} }, () => {}));
    const { schedule } = await start({ cron, timeZone: undefined });
    await clock.advance(MINUTE);
    assert.deepEqual(
      [attempt.status, schedule.status],
      isRefused ? ["CONFIG", "CONFIG"] : ["resolved", "pending"],
      cron,
    );
    if (isRefused) assert.match(schedule.value.message, /Set timeZone \(--time-zone\) to Europe\/Berlin/);
    for (const [named, timeZone] of [
      [{ cron, timeZone: "Asia/Tokyo" }, "Asia/Tokyo"],
      [{ cron: `CRON_TZ=Asia/Kolkata ${cron}`, timeZone: undefined }, "Asia/Kolkata"],
    ]) {
      await start(named);
      await clock.advance(10_000);
      assert.equal((await describeJob(locks, "job")).schedule.timeZone, timeZone);
    }
  }
});
