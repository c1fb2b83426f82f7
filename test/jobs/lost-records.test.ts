/** What happens between a loss of a job's records and the poll that restores them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { describeJob, pauseJob, resumeJob, triggerJob } from "../../src/index.ts";
import { sleep } from "../../src/runtime/clock.ts";
import { RELEASES } from "./incident-worlds.ts";
import { createService } from "./nightly-service.ts";
import { MINUTE } from "./replicas.ts";

/** Finds a flush as late as a replica that polls. */
const SLOW = { noticeMs: 5_000 };

test("a flush just after a run neither repeats the tick nor reports it as missed", async () => {
  for (const retryFailed of [false, true]) {
    // The second replica either sees the run in progress, or comes after the flush.
    for (const skewMs of [-10, -2_000]) {
      const { world, runs, errors, start, until } = await createService();
      await start({ retryFailed, host: SLOW }, () => sleep(world.clock, 20));
      await start({ retryFailed, host: { ...SLOW, skewMs } });
      await until("04T03:00:00.021");
      await world.flush();
      await until("04T04:00");
      assert.deepEqual([runs, errors], [["01-04"], []], JSON.stringify({ retryFailed, skewMs }));
    }
  }
});

test("flushes delay a tick once at most, and only if they come with it", async () => {
  for (const [options, flushes, expected] of [
    [{}, ["02:59:54"], "03:00:00"],
    [{}, ["02:59:59"], "03:00:06"],
    [{}, ["02:59:59", "03:00:05"], "03:00:06"],
    [{ triggerPollMs: 0 }, ["02:59:59"], "03:00:00"],
    [{ cron: "0,6 0 3 * * *" }, ["02:59:59.9"], "03:00:05"],
    [{ cron: "0,5 0 3 * * *" }, ["02:59:59.9"], "03:00:00"],
  ]) {
    const { world, errors, start, until } = await createService();
    const times = [];
    await start(options, () => times.push(new Date(world.clock.wallMs()).toISOString().slice(11, 19)));
    for (const time of flushes) {
      await until(`04T${time}`);
      await world.flush();
    }
    await until("04T04:00");
    assert.deepEqual([times[0], errors], [expected, []], JSON.stringify([options, flushes]));
  }
});

test("the first tick on a new server is not delayed", async () => {
  const { world, start, until } = await createService();
  let ranAtMs;
  await until("04T02:59:59");
  await world.flush();
  await start({}, () => (ranAtMs = world.clock.wallMs()));
  assert.equal(ranAtMs, Date.parse("2027-01-04T03:00Z"));
});

test("a second pause is restored although the operator's clock is ahead", async () => {
  for (const release of [RELEASES.current, RELEASES.previous]) {
    const { world, operator, start, until } = await createService();
    await start();
    await until("04T04:00");
    const ahead = await world.open(release, { skewMs: 20_000, latencyMs: 0 });
    await pauseJob(operator, "job");
    await world.advance(1_000);
    await release.resumeJob(ahead, "job");
    await world.advance(1_000);
    await pauseJob(operator, "job");
    await world.advance(MINUTE);
    await world.flush();
    await world.advance(MINUTE);
    assert.equal((await describeJob(operator, "job")).isPaused, true);
  }
});

test("a resumption between a flush and the next poll keeps the pause from returning", async () => {
  const { world, operator, runs, errors, start, until } = await createService();
  await start({ host: SLOW }, async () => {
    await sleep(world.clock, 500);
    if (runs.length === 1) await world.flush();
  });
  await pauseJob(operator, "job");
  await triggerJob(operator, "job");
  while (runs.length === 0) await world.advance(100);
  await world.advance(1_000);
  assert.equal(await resumeJob(operator, "job"), false);
  await until("04T04:00");
  assert.deepEqual([runs, errors, (await describeJob(operator, "job")).isPaused], [["01-03", "01-04"], [], false]);
});

test("a resumption that finds no pause neither excuses a tick nor ends a later pause", async () => {
  const { world, operator, runs, start, until } = await createService();
  await (await start()).close();
  await until("04T03:10");
  await resumeJob(operator, "job");
  await start();
  await pauseJob(operator, "job");
  await world.advance(MINUTE);
  await world.flush({ spares: (name) => name.includes("unpaused") });
  await until("05T04:00");
  assert.deepEqual(runs, ["01-04"]);
});

test("a flush does not bring back a pause that the previous release has ended", async () => {
  const { world, operator, start, until } = await createService();
  await until("04T02:59");
  await start({ host: { isRemote: true } });
  await until("04T03:01");
  await pauseJob(operator, "job");
  await world.advance(MINUTE);
  await RELEASES.previous.resumeJob(await world.open(RELEASES.previous), "job");
  await world.advance(6_000);
  await world.flush();
  await world.advance(MINUTE);
  assert.equal((await describeJob(operator, "job")).isPaused, false);
});

test("a claim is restored after a restart from a snapshot that has the trigger log", async () => {
  const { world, operator, runs, start, until } = await createService();
  await until("04T02:59");
  await start({ retryFailed: true, host: { isRemote: true } });
  await until("04T03:01");
  await world.flush({ spares: (name) => !name.includes("cron@") });
  await world.advance(6_000);
  await start({ retryFailed: true });
  assert.deepEqual([runs, (await operator.jobStatus("job")).outcome], [["01-04"], "succeeded"]);
});
