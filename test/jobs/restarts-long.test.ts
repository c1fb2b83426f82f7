/** Real restarts of Redis that lose a job's latest records. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startRedisCluster } from "../../servers/redis-topologies.ts";
import { REDIS_AUTH, startRedis } from "../../servers/redis.ts";
import { connect, describeJob, pauseJob, scheduleJob } from "../../src/index.ts";
import { eventually } from "../engines/redis/stage.ts";

const SETTINGS = { triggerPollMs: 200, ttlMs: 1_000 };

async function replicaOf(t, url) {
  const locks = await connect(`${url}?recoveryMs=1000`, SETTINGS);
  t.after(() => locks.close());
  return locks;
}

test("a tick that ran after a snapshot is neither missed nor overdue once Redis restarts from it", async (t) => {
  const server = await startRedis({ open: true });
  const at = new Date(Date.now() + 8_000);
  const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`;
  const [runs, errors] = [[], []];
  const start = async () => {
    const locks = await replicaOf(t, server.url.split("?")[0]);
    const options = { cron, timeZone: "UTC", onError: (error) => errors.push(error), onWarning() {} };
    void scheduleJob(locks, "job", options, (_, tick) => runs.push(tick.key));
    return locks;
  };
  const locks = await start();
  t.after(() => server.stop());
  const job = () => describeJob(locks, "job", { graceMs: 0 }).catch(() => null);
  await eventually("the job is scheduled", job);
  await server.command("SAVE");
  const restart = await server.backup();
  await sleep(at - Date.now());
  await eventually("the tick has run", async () => (await job())?.lastRun?.outcome === "succeeded");
  await restart();
  await eventually("the run is listed again", async () => (await job())?.lastRun?.by.label === "unknown");
  await start();
  await sleep(6_000);
  const { isOverdue, isFailed } = await job();
  assert.deepEqual([runs.length, errors, isOverdue, isFailed], [1, [], false, false]);
});

test("an idle replica restores the pauses that any master of a Cluster loses", async (t) => {
  const cluster = await startRedisCluster();
  const url = `redis+cluster://${REDIS_AUTH}127.0.0.1:${cluster.nodes[0].port}`;
  const [replica, operator] = [await replicaOf(t, url), await replicaOf(t, url)];
  t.after(() => cluster.stop());
  const names = Array.from({ length: 12 }, (_, index) => `job ${index}`);
  const all = (isTrue) => async () =>
    (await Promise.all(names.map((name) => describeJob(operator, name).catch(() => null)))).every(isTrue);
  for (const name of names) void scheduleJob(replica, name, { cron: "0 3 1 1 *", onWarning() {} }, () => {});
  await eventually("the jobs are scheduled", all(Boolean));
  const restarts = [];
  for (const node of cluster.nodes) restarts.push(await node.command("SAVE").then(() => node.backup()));
  for (const name of names) await pauseJob(operator, name);
  for (const restart of restarts) {
    // The replica must have seen the pauses, and then be idle.
    await sleep(3_000);
    await restart();
    await cluster.serving();
    await eventually(
      "the jobs are paused again",
      all((job) => job?.isPaused),
    );
  }
});
