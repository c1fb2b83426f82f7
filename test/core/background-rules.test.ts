/** The schedules of polls, sweeps and release retries, on a manual clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { GrantPoller, MIN_POLLED_GRACE_MS } from "../../src/core/lease/grant-poller.ts";
import { ReleaseRetries } from "../../src/core/lease/release-retries.ts";
import { RenewalBatches } from "../../src/core/lease/renewal-batches.ts";
import { Sweeper } from "../../src/core/lease/sweeper.ts";
import { Alarms } from "../../src/runtime/alarms.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { observe, ScriptedCalls } from "./scripted-calls.ts";

const START_MS = 10_000;

function stage() {
  const clock = new ManualClock({ monotonicMs: START_MS });
  clock.random = () => 0.5;
  return { clock, calls: new ScriptedCalls() };
}

function polling() {
  const { clock } = stage();
  const polls = [];
  const poller = new GrantPoller(clock, async (waiters, holders) => {
    polls.push(`${Math.floor(clock.monotonicMs() - START_MS)} ${waiters.join()}/${holders.join()}`);
  });
  return { clock, poller, during: (ms) => clock.advance(ms).then(() => polls.splice(0)) };
}

test("polls for a waiter back off to 500 ms, and start again when the waiters change", async () => {
  const { poller, during } = polling();
  poller.add("a");
  assert.deepEqual(await during(120), ["25 a/", "62 a/", "118 a/"]);
  await during(1_180);
  poller.add("a");
  poller.remove("unknown");
  assert.deepEqual(await during(1_000), ["1731 a/", "2231 a/"]);
  poller.add("b");
  await during(10);
  poller.add("c");
  assert.deepEqual(await during(20), ["2325 a,b,c/"]);
  poller.remove("b");
  assert.deepEqual(poller.requestIds, ["a", "c"]);
  assert.deepEqual(await during(80), ["2362 a,c/", "2400 a,c/"]);
  poller.stop();
  poller.add("d");
  assert.deepEqual(await during(5_000), []);
});

test("a holder is polled from 500 ms after its grant until its longest lease expires", async () => {
  const { clock, poller, during } = polling();
  poller.add("a");
  poller.addHolder("a", 1_500);
  poller.addHolder("a", 1);
  assert.deepEqual(await during(2_000), ["500 /a", "1000 /a"]);
  assert.equal(clock.timers, 0);
  poller.addHolder("b", 9_000);
  poller.add("c", 50);
  assert.deepEqual(await during(600), ["2025 c/b", "2500 /b"]);
  poller.remove("b");
  assert.deepEqual(await during(2_000), []);
  assert.ok(MIN_POLLED_GRACE_MS > 1_000);
});

test("polls do not overlap, and continue after a failure", async () => {
  const { clock, calls } = stage();
  const poller = new GrantPoller(clock, calls.method("poll"));
  poller.add("a");
  await clock.advance(25);
  poller.add("b");
  await clock.advance(1_000);
  await calls.answer("poll", new Error("unavailable"));
  await clock.advance(25);
  for (const id of poller.requestIds) poller.remove(id);
  await calls.answer("poll");
  assert.equal(clock.timers, 0);
});

for (const [rememberMs, intervalMs] of [
  [400, 200],
  [40_000, 10_000],
  [Infinity, 60_000],
]) {
  test(`with rememberMs ${rememberMs}, a client in use sweeps all pages every ${intervalMs} ms`, async () => {
    const { clock, calls } = stage();
    const sweeper = new Sweeper(clock, rememberMs, calls.method("page"));
    void sweeper.start();
    assert.equal(sweeper.isStarting, true);
    assert.deepEqual(await calls.answer("page", "a"), [""]);
    assert.equal(sweeper.isStarting, false);
    for (const last of [null, new Error("unavailable"), "z"]) {
      await clock.advance(intervalMs - 1);
      sweeper.touch();
      await clock.advance(1);
      await calls.expect();
      sweeper.touch();
      sweeper.touch();
      await clock.advance(10);
      assert.deepEqual(await calls.answer("page", "m"), [""]);
      await clock.advance(9);
      await calls.expect();
      await clock.advance(2);
      await clock.advance(5);
      assert.deepEqual(await calls.answer("page", last), ["m"]);
    }
    sweeper.stop();
    await clock.advance(10);
    sweeper.touch();
    await calls.expect();
    assert.equal(clock.timers, 0);
  });
}

test("an idle client sweeps once more only if its names expire within seconds", async () => {
  for (const [rememberMs, expected] of [
    [2_500, ["page"]],
    [2_501, []],
  ]) {
    const { clock, calls } = stage();
    const sweeper = new Sweeper(clock, rememberMs, calls.method("page"));
    sweeper.touch();
    assert.equal(clock.timers, 0);
    await sweeper.start(() => Promise.reject(new Error("unavailable")));
    sweeper.touch();
    sweeper.touch();
    await clock.advance(4_999);
    await calls.expect();
    await clock.advance(100);
    await calls.expect(...expected);
  }
});

test("closing waits at most a second for the first sweep", async () => {
  const { clock, calls } = stage();
  const sweeper = new Sweeper(clock, Infinity, calls.method("page"));
  void sweeper.start();
  const first = observe(sweeper.finishStart());
  await clock.advance(900);
  const second = observe(sweeper.finishStart());
  assert.equal(first.state, "pending");
  await clock.advance(500);
  assert.deepEqual([first.state, second.state], ["fulfilled", "pending"]);
  await calls.answer("page", null);
  assert.deepEqual([second.state, clock.timers], ["fulfilled", 0]);
});

test("a release is retried with backoff until the lease expires", async () => {
  const { clock } = stage();
  const times = [];
  async function send() {
    times.push(clock.monotonicMs() - START_MS);
    throw new Error("unavailable");
  }
  const release = observe(new ReleaseRetries(clock, new Alarms(clock)).release(send, START_MS + 200));
  await clock.advance(199);
  assert.equal(release.state, "pending");
  await clock.advance(5_000);
  assert.deepEqual([release.state, times], ["fulfilled", [0, 15, 45, 105]]);
});

for (const isConfirmed of [true, false]) {
  test(`closing waits for the last release, which ${isConfirmed ? "succeeds" : "hangs"}`, async () => {
    const { clock, calls } = stage();
    const retries = new ReleaseRetries(clock, new Alarms(clock));
    const release = () => observe(retries.release(calls.method("send"), START_MS + 60_000));
    const releases = [release(), release()];
    const [first, second] = await calls.expect("send", "send");
    const finish = observe(retries.finish(100));
    await first.answer();
    await clock.advance(99);
    assert.equal(finish.state, "pending");
    await (isConfirmed ? second.answer() : clock.advance(1));
    releases.push(release());
    await calls.answer("send", new Error("closed"));
    for (const { state } of [finish, ...releases]) assert.equal(state, "fulfilled");
    await clock.advance(5_000);
    await calls.expect();
  });
}

test("holders are renewed before a full batch of waiters, and a busy renewal waits for its outcome", async () => {
  const { calls } = stage();
  const batches = new RenewalBatches({ renew: calls.method("renew") });
  for (let count = 0; count < 500; count++) void batches.renew({ isWaiting: true });
  const holders = Promise.all([batches.renew({}), batches.renew({ isWaiting: false })]);
  const [first, second] = await calls.expect("renew", "renew");
  assert.deepEqual([first.args[0].length, second.args[0].length], [2, 500]);
  await first.answer([{ state: "busy" }, { state: "busy", outcome: async () => ({ state: "held" }) }]);
  assert.deepEqual(await holders, [{ state: "busy" }, { state: "held" }]);
});
