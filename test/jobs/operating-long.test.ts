/** Catching up, triggers and pauses on every engine and through the lock thread, in real time. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../engine-kit/expect.ts";
import { startRedis } from "../../servers/redis.ts";
import { connect, describeJob, pauseJob, resumeJob, scheduleJob, triggerJob } from "../../src/index.ts";
import { threaded } from "../../src/thread/index.ts";
import { SHARED_ENGINES, startStore } from "../support/stores.ts";
import { dailyTickIn } from "./daily-tick.ts";

const HANG_MS = 60_000;

function replicas(t, open) {
  const [runs, reports, managers] = [[], [], []];
  const report = ({ message }) => reports.push(message);
  const join = async () => managers[managers.push(await open()) - 1];
  const schedule = (locks, options, work = (): unknown => undefined) =>
    void scheduleJob(locks, "job", { ...options, onError: report, onWarning: report }, (_, { startMs }) => {
      runs.push(startMs);
      return work();
    });
  t.after(() => Promise.all(managers.map((locks) => locks.close())));
  return { runs, reports, join, schedule };
}

/** Resolves after the first tick of a job whose only replica has stopped before it. */
async function missTick({ join, schedule }, beforeTick = async () => {}) {
  const locks = await join();
  const { options, tickMs } = dailyTickIn(5_000);
  schedule(locks, options);
  await eventually(HANG_MS, "the registration", async () => (await describeJob(locks, "job")) !== null);
  await locks.close();
  await beforeTick();
  assert.ok(Date.now() < tickMs, "the setup has outlasted the tick");
  await sleep(tickMs - Date.now() + 100);
  return { options, tickMs };
}

for (const name of [...SHARED_ENGINES, "dynamodb", "thread"]) {
  describe(name, () => {
    test("replicas catch up a missed tick, and run a trigger of the paused job once", async (t) => {
      const store = await startStore(name === "thread" ? "redis" : name, { durable: true });
      const url = name === "redlock" ? `${store.url}&durableNodes=true` : store.url;
      const fleet = replicas(t, () => connect(name === "thread" ? threaded(url, { maxBlockedMs: 60_000 }) : url));
      t.after(() => store.stop());
      const { runs, reports, join, schedule } = fleet;
      const { options, tickMs } = await missTick(fleet);
      const [operator, ...others] = [await join(), await join(), await join()];
      const lastRun = async () => (await describeJob(operator, "job")).lastRun;
      const work = () => runs.length === 1 && Promise.reject(new RangeError("é".repeat(5_000)));
      for (const locks of others) schedule(locks, options, work);
      await eventually(HANG_MS, "the report", () => reports.length > 0);
      assert.deepEqual([runs, (await lastRun()).error?.name], [[tickMs], "RangeError"], reports.join());

      assert.equal(await pauseJob(operator, "job"), true);
      const runKey = await triggerJob(operator, "job");
      await eventually(10_000, "the triggered run", () => runs.length > 1);
      await eventually(HANG_MS, "its end", async () => (await lastRun()).outcome === "succeeded");
      assert.equal(await resumeJob(operator, "job"), true);
      const job = await describeJob(operator, "job");
      assert.deepEqual([job.runs.length, job.lastRun.period, job.isFailed, job.isPaused], [2, runKey, false, false]);
      assert.deepEqual([runs, reports.length], [[tickMs, tickMs], 1]);
    });
  });
}

for (const [name, parameters, open] of [
  ["a marker", "?recoveryMs=1000", (url) => connect(url, { ttlMs: 1_000 })],
  [
    "a marker, through the thread",
    "?recoveryMs=1000",
    (url) => connect(threaded(url, { maxBlockedMs: 60_000 }), { ttlMs: 1_000 }),
  ],
  ["no marker", "?recoveryMs=0", (url) => connect(url)],
] as const) {
  test(`a tick whose record Redis has lost is reported and not repeated, with ${name}`, async (t) => {
    const server = await startRedis();
    const fleet = replicas(t, () => open(server.url + parameters));
    t.after(() => server.stop());
    const { runs, reports, join, schedule } = fleet;
    const { options, tickMs } = await missTick(fleet, async () => void (await server.command("SAVE")));
    const other = await join();
    await other.oncePer("job", options, () => runs.push(tickMs));
    await other.close();
    await server.kill();
    await server.restart();
    const locks = await join();
    assert.equal((await locks.jobStatus("job")).status, "due", "the restart has kept the claim");
    schedule(locks, options);
    await eventually(HANG_MS, "a report or a run", () => reports.length + runs.length > 1);
    assert.deepEqual(runs, [tickMs]);
    assert.match(reports.join(), /was missed.*may have lost/);
  });
}
