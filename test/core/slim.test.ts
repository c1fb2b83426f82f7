import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { builtinRedis } from "../../src/engines/redis/index.ts";
import { connect, connectWithJobs, diagnose } from "../../src/slim.ts";

test("connect from holdfast/slim locks, and rejects scheduled jobs with the fix", async (t) => {
  const locks = await connect(memory());
  t.after(() => locks.close());
  assert.equal(await locks.request("a", () => "result"), "result");
  const expected = { name: "NotSupportedError", message: /connectWithJobs/ };
  await assert.rejects(locks.oncePer("job", "1d", assert.fail), expected);
  await assert.rejects(locks.jobStatus("job"), expected);
  await assert.rejects(locks.clearJob("job"), expected);
});

test("connectWithJobs runs a job once", async (t) => {
  const locks = await connectWithJobs(memory());
  t.after(() => locks.close());
  const job = { period: "1d", runKey: "first" };
  assert.equal((await locks.oncePer("job", job, () => {})).status, "ran");
  assert.equal((await locks.oncePer("job", job, assert.fail)).status, "done");
});

test("holdfast/slim rejects a URL without quoting it", async () => {
  for (const open of [connect, connectWithJobs, diagnose]) {
    for (const url of ["redis://:secret@localhost", new URL("redis://:secret@localhost")]) {
      await assert.rejects(open(url), ({ name, message }) => name === "ConfigError" && !message.includes("secret"));
    }
    await assert.rejects(open(undefined), { name: "ConfigError", message: /received undefined/ });
  }
});

test("builtinRedis rejects a driver, a client and invalid options instead of ignoring them", () => {
  const url = "redis://127.0.0.1:1";
  for (const options of [
    undefined,
    {},
    { url, client: {} },
    { url: `${url}?client=ioredis` },
    { url: `${url}?client=redis` },
  ])
    assert.throws(() => builtinRedis(options), { name: "ConfigError" });
  assert.throws(() => builtinRedis({ url: `${url}?minReplica=1` }), { name: "ConfigError", message: /minReplicas/ });
  assert.throws(() => builtinRedis({ url, minReplicas: -1 }), { name: "ConfigError" });
  assert.equal(builtinRedis({ url }).traits.engine, "redis");
});
