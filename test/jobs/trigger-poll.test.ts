/** `triggerPollMs`: what an idle schedule sends, and what becomes of a trigger. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { engineForUrl } from "../../src/engines/registry.ts";
import { connect, describeJob, forgetJob, scheduleJob, triggerJob } from "../../src/index.ts";
import { createFleet, HOUR, HOURLY, MINUTE } from "./replicas.ts";

const OFF = { triggerPollMs: 0 };
const REFUSAL = { code: "CONFIG", message: /do not poll.*triggerPollMs/ };

for (const [triggerPollMs, expected] of [
  [undefined, 360],
  [MINUTE, 30],
  [0, 0],
]) {
  test(`with a triggerPollMs of ${triggerPollMs}, half an idle hour costs ${expected} reads`, async () => {
    const { clock, join } = createFleet();
    const { link, store, locks } = await join({ triggerPollMs });
    // A store within the process would notify the manager instead.
    store.traits = { ...store.traits, scope: "network" };
    void scheduleJob(locks, "job", HOURLY, () => {});
    await clock.advance(MINUTE + 1);
    link.calls.length = 0;
    await clock.advance(HOUR / 2);
    assert.equal(link.calls.length, expected);
  });
}

test("the replicas' setting decides on a trigger, and not the caller's", async () => {
  const { clock, join, start, runs } = createFleet();
  const [operator, silent] = [await join(), await start({}, undefined, OFF)];
  await assert.rejects(triggerJob(operator.locks, "job"), REFUSAL);
  assert.equal((await describeJob(operator.locks, "job")).isTriggered, false);
  await start({}, undefined, { triggerPollMs: MINUTE });
  await triggerJob(silent.locks, "job");
  await clock.advance(2 * MINUTE);
  assert.equal(runs.length, 1);
});

test("the refusal outlasts a run by another scheduler, and returns with the tick after a loss of the record", async () => {
  const { clock, join, start, times } = createFleet();
  const { locks } = await join();
  await start({}, undefined, OFF);
  await locks.oncePer("job", HOURLY, () => {});
  await assert.rejects(triggerJob(locks, "job"), REFUSAL);
  await forgetJob(locks, "job");
  await clock.advance(HOUR + MINUTE);
  assert.deepEqual(times(), ["01:00"]);
  await assert.rejects(triggerJob(locks, "job"), REFUSAL);
});

test("the URL of every engine carries the setting, and the option overrides it", async () => {
  const servers = "redis postgres mysql mongodb zookeeper kubernetes".split(" ");
  for (const url of [
    ...servers.map((scheme) => `${scheme}://127.0.0.1:1/1`),
    "redlock:redis://127.0.0.1:1,redis://127.0.0.1:2,redis://127.0.0.1:3",
    "dynamodb://locks",
    "sqlite:unopened.db",
    "memory:",
  ]) {
    assert.equal((await engineForUrl(url)).traits.triggerPollMs, undefined, url);
    assert.equal((await engineForUrl(`${url}?triggerPollMs=0`)).traits.triggerPollMs, 0, url);
    await assert.rejects(engineForUrl(`${url}?triggerPollMs=5s`), { code: "CONFIG", message: /triggerPollMs must be/ });
  }
  assert.equal((await connect("memory:?triggerPollMs=0", { triggerPollMs: 100 })).traits.triggerPollMs, 100);
  for (const triggerPollMs of [-1, 5, NaN, Infinity, "0"])
    await assert.rejects(connect("memory:", { triggerPollMs }), {
      code: "CONFIG",
      message: /triggerPollMs must be 0,/,
    });
});
