/** What a listing reads on Redis, the only store that has to inspect a name to know whether it is in use. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Redis } from "ioredis";
import { startRedis } from "../../servers/redis.ts";
import { JOB_RECORD_PREFIX } from "../../src/core/contract/markers.ts";
import { connect, listJobs } from "../../src/index.ts";

test("a listing finds a job without a history, and reads no record of a past run", async (t) => {
  const server = await startRedis({ backdated: true });
  const [locks, redis] = [await connect(server.url), new Redis(server.adminUrl)];
  t.after(async () => {
    await Promise.all([locks.close(), redis.quit()]);
    await server.stop();
  });
  // This name makes the marker of its schedule resemble that of a claim.
  const old = 'old",';
  await locks.oncePer(old, { period: "1d", runKey: "only" }, () => {});
  await redis.del(await redis.keys(`*{${JOB_RECORD_PREFIX}last*`));
  for (let n = 0; n < 10; n++) await locks.oncePer("billing", { period: "1d", runKey: `batch ${n}` }, () => {});

  const monitor = await redis.monitor();
  const batches = new Set();
  const ended = Promise.withResolvers<void>();
  monitor.on("monitor", (_time, words) => {
    for (const [batch] of words.join().matchAll(/#batch \d+/g)) batches.add(batch);
    if (words[0] === "echo") ended.resolve();
  });
  const names = (await listJobs(locks)).map(({ name }) => name);
  await redis.echo("end");
  await ended.promise;
  monitor.disconnect();
  assert.deepEqual([names, [...batches]], [["billing", old], ["#batch 9"]]);
});
