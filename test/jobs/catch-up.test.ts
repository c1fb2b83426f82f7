/** What a replica does at its start: it records the job, and catches up or reports the ticks that were missed. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { describeJob, listJobs, scheduleJob } from "../../src/index.ts";
import { crash, createFleet, HOUR, HOURLY, MINUTE, never, TEN_MINUTES } from "./replicas.ts";

/** A fleet whose only replica scheduled the job at midnight and stopped before its first tick. */
async function afterDowntime(downMs, options = {}) {
  const fleet = createFleet();
  await (await fleet.start(options)).locks.close();
  await fleet.clock.advance(downMs);
  return fleet;
}

test("a job is listed and monitored before its first run", async () => {
  const { clock, join } = await afterDowntime(HOUR);
  const { locks } = await join();
  const [{ schedule, lastRun, runs, isFailed, isOverdue }] = await listJobs(locks);
  assert.deepEqual([schedule, lastRun, runs, isFailed, isOverdue], [HOURLY, null, [], false, false]);
  await clock.advance(6 * MINUTE);
  assert.equal((await describeJob(locks, "job")).isOverdue, true);
});

const EVERY = { cron: undefined, timeZone: undefined, every: "90m" };

for (const [name, { before = {}, options = before, downMs = 1.5 * HOUR, ran = [], report }] of Object.entries({
  "the job's first tick": { ran: ["01:00"] },
  "a tick just before the next": { downMs: 2 * HOUR - 1_000, ran: ["01:00", "02:00"] },
  "only the latest tick": { downMs: 3.5 * HOUR, ran: ["03:00"], report: /ticks from \S+01:00:00Z to \S+02:00:00Z/ },
  "the tick of an interval": { before: EVERY, downMs: 2 * HOUR, ran: ["01:30"] },
  "no tick from before the job was scheduled": { downMs: 0.5 * HOUR },
  "no tick older than catchUpMs": { options: { catchUpMs: 29 * MINUTE }, report: /01:00:00Z was missed.*catchUpMs/ },
  "nothing if catchUpMs is 0": { options: { catchUpMs: 0 }, downMs: HOUR, report: /01:00:00Z was missed.*catchUpMs/ },
  "a tick that the previous expression had too": { options: { cron: "0 1 * * *" }, ran: ["01:00"] },
  "a tick that the previous zone had too": { options: { timeZone: "Africa/Lagos" }, ran: ["02:00"] },
  "no tick of a new expression": { options: { cron: "15 * * * *" }, downMs: 0.5 * HOUR },
  "no tick of the previous expression": { options: { cron: "15 * * * *" }, report: /01:00:00Z was missed$/ },
  "no tick of another zone": { options: { timeZone: "Asia/Kathmandu" }, report: /01:00:00Z was missed$/ },
})) {
  test(`replicas that start catch up ${name}`, async () => {
    const { clock, startThree, times, messages } = await afterDowntime(downMs, before);
    await startThree(options);
    await clock.advance(MINUTE);
    const others = messages.filter((message) => !/moves the next tick/.test(message));
    assert.deepEqual([times(), others.length], [ran, report ? 1 : 0], messages.join());
    if (report) assert.match(others[0], report);
  });
}

test("a tick is not caught up if the store may have lost its record, unless retryFailed is set", async () => {
  for (const [intactMs, retryFailed, ran] of [
    [31 * MINUTE, false, 1],
    [29 * MINUTE, false, 0],
    [undefined, false, 0],
    [undefined, true, 1],
  ]) {
    const { clock, join, runs, messages, reports } = await afterDowntime(1.5 * HOUR);
    const { locks, engine } = await join();
    engine.intactMs = async () => intactMs;
    const onWarning = ({ message }) => messages.push(message);
    void scheduleJob(locks, "job", { ...HOURLY, retryFailed, onWarning }, () => runs.push("ran"));
    await clock.advance(MINUTE);
    assert.deepEqual([runs.length, messages.length, reports], [ran, 1 - ran, []]);
    if (ran === 0) assert.match(messages[0], /01:00:00Z was missed.*may have lost/);
  }
});

test("a loss while the tick waits for the job's lock ends the catch-up", async () => {
  const { clock, join, start, runs, messages } = await afterDowntime(1.5 * HOUR);
  const held = await (await join()).locks.acquire("job");
  const { engine } = await start();
  await clock.advance(MINUTE);
  const lostAtMs = clock.monotonicMs() - 1_000;
  engine.intactMs = async () => clock.monotonicMs() - lostAtMs;
  await held.release();
  await clock.advance(MINUTE);
  assert.deepEqual([runs, messages.length], [[], 1]);
  assert.match(messages[0], /may have lost/);
});

test("a tick that has started is not caught up, even without its claim", async () => {
  const { clock, start, times, reports } = createFleet();
  const { locks } = await start();
  await clock.advance(HOUR + MINUTE);
  await locks.clearJob("job");
  await start();
  await clock.advance(MINUTE);
  assert.deepEqual([times(), reports], [["01:00"], []]);
});

test("another scheduler's run reports the ticks that the replicas missed", async () => {
  const { join } = await afterDowntime(2 * HOUR);
  const warnings = [];
  await (
    await join()
  ).locks.oncePer("job", { ...HOURLY, onWarning: ({ message }) => warnings.push(message) }, () => {});
  assert.match(warnings.join(), /^job "job": period \S+01:00:00Z was missed$/);
});

test("a thousand schedules that start together have few commands in flight", async () => {
  const { clock, join } = createFleet();
  const { locks, link } = await join();
  link.latencyMs = 10;
  for (let index = 0; index < 1_000; index++) void scheduleJob(locks, `job ${index}`, HOURLY, () => {});
  let most = 0;
  for (let step = 0; step < 10; step++) {
    await clock.advance(10);
    most = Math.max(most, link.calls.splice(0).length);
  }
  assert.ok(most > 0 && most <= 100, `${most} commands`);
  link.latencyMs = 0;
  await clock.advance(MINUTE);
  assert.equal((await listJobs(locks)).length, 1_000);
});

test("catching up does not repeat a tick that a more frequent schedule ran, even after its claim has expired", async () => {
  // The claim of a tick of TEN_MINUTES lasts ten hours.
  for (const [ranMs, stoppedMs] of [
    [MINUTE, HOUR],
    [MINUTE, 11 * HOUR],
    [11 * HOUR, MINUTE],
  ]) {
    const { clock, start, times, reports } = createFleet();
    await clock.advance(HOUR - MINUTE);
    const { locks } = await start(TEN_MINUTES);
    await clock.advance(MINUTE + ranMs);
    await locks.close();
    await clock.advance(stoppedMs);
    await start({ cron: "0 1 * * *" });
    const expected = [...(stoppedMs > 10 * MINUTE ? ["MISSED_TICK"] : []), "HOLDFAST_JOB_SCHEDULE"];
    await clock.advance(MINUTE);
    assert.deepEqual([times().filter((time) => time === "01:00"), reports], [["01:00"], expected]);
  }
});

test("catching up does not keep restarting a job that makes its process shut down", async () => {
  const { clock, start, runs, reports } = createFleet();
  await clock.advance(HOUR - MINUTE);
  for (let restarts = 0; restarts <= 10; restarts++) {
    const { locks } = await start({ retryFailed: true, onError: () => {} }, never);
    await clock.advance(2 * MINUTE);
    await locks.close({ finishMs: 0 });
  }
  assert.deepEqual([runs.length, reports], [10, ["HOLDFAST_JOB_SKIPPED"]]);
});

test("catching up tolerates one crash among several shutdowns, but not two", async () => {
  const { clock, start, runs, reports } = createFleet();
  const options = { retryFailed: true, onError: () => {} };
  await clock.advance(HOUR - MINUTE);
  for (const fate of ["stops", "stops", "crashes", "stops", "crashes", "does not run"]) {
    const { locks } = await start(options, (_, replica) => (fate === "crashes" ? crash(replica) : never()));
    await clock.advance(2 * MINUTE);
    if (fate === "stops") await locks.close({ finishMs: 0 });
    if (fate === "crashes") void locks.close({ finishMs: 0 });
    await clock.advance(MINUTE);
  }
  assert.equal(runs.length, 5);
  assert.equal(reports.at(-1), "HOLDFAST_JOB_SKIPPED");
});

test("catching up does not restart a job that keeps crashing its process, but retries one that failed", async () => {
  const options = { retryFailed: true, onError: () => {} };
  for (const restartMs of [1_000, MINUTE]) {
    const { clock, start, runs, reports } = createFleet();
    const boot = () =>
      start(options, (_, replica) => {
        clock.after(restartMs, () => void boot());
        return crash(replica);
      });
    await boot();
    await clock.advance(1.9 * HOUR);
    assert.deepEqual([runs.length, reports], [2, ["HOLDFAST_JOB_SKIPPED"]]);
  }
  const { clock, start, runs } = createFleet();
  const { locks } = await start(options, () => assert.fail("failed"));
  await clock.advance(HOUR + 1_000);
  await locks.close();
  await start(options);
  await clock.advance(HOUR / 2);
  assert.equal(runs.length, 2);
});
