/** Replication, batching and the order of calls, on a scripted client. Only long tests have real replicas and shards. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { RedisReplyError } from "../../../src/clients/redis/index.ts";
import { CallOrder } from "../../../src/engines/redis/call-order.ts";
import { ScriptRunner, UNCONFIRMED } from "../../../src/engines/redis/script-runner.ts";
import { EngineUnavailableError } from "../../../src/runtime/errors.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";

const item = (key) => ({ key, args: [key] });
const keysOf = (calls) => calls.map(({ args }) => args[1].join(""));

function stage({ minReplicas = 0, cluster = false, mayBeProxy = false } = {}) {
  const clock = new ManualClock();
  const calls = new ScriptedCalls();
  const redis = { cluster, keyPrefix: "", run: calls.method("run"), runReplicated: calls.method("replicated") };
  const settings = { clock, minReplicas, replicaTimeoutMs: 500, rememberMs: 60_000, prefix: "p:" };
  const runner = new ScriptRunner(redis, settings, {}, { isSharded: cluster, mayBeProxy });
  const order = new CallOrder(runner, () => {});
  const request = (name, queues = true) => observe(order.request(name, item(name), queues, (answer) => answer));
  return { clock, calls, runner, order, request };
}

test("a grant counts only if minReplicas replicas have it, and a release does not wait for them", async () => {
  const { calls, order, request } = stage({ minReplicas: 2 });
  for (const [reply, replicas, expected] of [
    ["7", 2, "7"],
    ["7", 1, UNCONFIRMED],
    ["x", 0, "x"],
  ]) {
    const outcomes = [request("a"), request("a")];
    for (const outcome of outcomes) {
      assert.deepEqual((await calls.answer("replicated", { reply, replicas }))[3], { replicas: 2, waitMs: 500 });
      assert.equal(outcome.value, expected);
    }
  }
  await Promise.all([order.release("a", item("a")), calls.answer("run", "1")]);
});

test("names share a command unless they may be on different shards", async () => {
  for (const [topology, expected] of [
    [{}, ["a", "bc"]],
    [{ cluster: true }, ["a", "b", "c"]],
    [{ mayBeProxy: true }, ["a", "b", "c"]],
  ] as const) {
    const { calls, request } = stage(topology);
    for (const name of "abc") request(name);
    assert.deepEqual(keysOf(await calls.expect(...expected.map(() => "run"))), expected);
  }
});

test("a request that does not queue waits for every earlier release, and shares an outage", async () => {
  const { calls, order, request } = stage();
  void Promise.all([order.release("a", item("a")), order.release("a", item("a"))]);
  const [first, second] = await calls.expect("run", "run");
  const outcomes = Array.from({ length: 101 }, () => request("a", false));
  await second.answer("1");
  await calls.expect();
  await first.answer("1");
  assert.equal((await calls.answer("run", new EngineUnavailableError("down")))[1].length, 100);
  assert.deepEqual([outcomes[100].state, order.settled()], ["rejected", undefined]);
});

test("a refused batch is repeated item by item, and each answer stays with its item", async () => {
  for (const code of ["WRONGTYPE", "CROSSSLOT"]) {
    const { calls, runner } = stage();
    const error = new RedisReplyError(`${code} refused`);
    const answers = runner.runMany(
      "renew",
      ["head"],
      Array.from({ length: 102 }, (_, index) => item(`${index}`)),
      {},
    );
    const [full, rest] = await calls.expect("run", "run");
    assert.deepEqual(rest.args[2], ["head", "100", "101"]);
    await full.answer(full.args[1]);
    await rest.answer(error);
    const [bad, good] = await calls.expect("run", "run");
    await Promise.all([bad.answer(error), good.answer("7")]);
    assert.deepEqual([(await answers).slice(99), runner.isSharded], [["99", error, "7"], code === "CROSSSLOT"]);
  }
});

test("a slow Cluster node delays the other renewals by patienceMs", async () => {
  const { clock, calls, runner } = stage({ cluster: true });
  const outcome = observe(runner.runMany("renew", [], [item("a"), item("b")], { patienceMs: 100 }));
  await (await calls.expect("run", "run"))[0].answer("7");
  await clock.advance(99);
  assert.equal(outcome.state, "pending");
  await clock.advance(1);
  assert.ok(outcome.value[0] === "7" && outcome.value[1] instanceof Error);
});

test("a group of requests stays open while the group before it is sent", async () => {
  const { calls, request } = stage();
  for (let count = 0; count < 102; count++) request("a");
  await calls.answer("run", "x");
  request("a");
  for (const size of [100, 2]) assert.equal((await calls.answer("run", "x"))[1].length, size);
});
