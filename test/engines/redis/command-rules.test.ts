/** Replication, batching and the order of calls, on a scripted client. Only long tests have real replicas and shards. */
import assert from "node:assert/strict";
import { mock, test } from "node:test";
import { RedisReplyError } from "../../../src/clients/redis/index.ts";
import { CallOrder } from "../../../src/engines/redis/call-order.ts";
import { RefusedRequests } from "../../../src/engines/redis/refused-requests.ts";
import { ScriptRunner, UNCONFIRMED } from "../../../src/engines/redis/script-runner.ts";
import { EngineUnavailableError } from "../../../src/runtime/errors.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";

const item = (key) => ({ key, args: [key], requestId: key, terms: "" });
const keysOf = (calls) => calls.map(({ args }) => args[1].join(""));

function stage({ minReplicas = 0, cluster = false, mayBeProxy = false } = {}) {
  const clock = new ManualClock();
  const calls = new ScriptedCalls();
  const redis = {
    cluster,
    keyPrefix: "k:",
    masterOf: (key) => key,
    run: calls.method("run"),
    runReplicated: calls.method("replicated"),
  };
  const settings = { clock, minReplicas, replicaTimeoutMs: 500, rememberMs: 60_000, prefix: "p:" };
  const runner = new ScriptRunner(
    redis,
    settings,
    {},
    { isSharded: cluster, mayBeProxy: () => mayBeProxy, sealOf: () => [] },
    () => "canary",
  );
  const order = new CallOrder(runner, new RefusedRequests());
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

test("the releases of separate callbacks in one turn share a command, unless they may be on different shards", async () => {
  for (const [topology, sentEarly, expected] of [
    [{}, 1, ["a", "bc"]],
    [{ cluster: true }, 3, ["a", "b", "c"]],
  ] as const) {
    const { calls, order, runner } = stage(topology);
    const run = mock.method(runner, "run");
    for (const name of "abc") {
      void order.release(name, item(name));
      await new Promise((resolve) => process.nextTick(resolve));
    }
    assert.equal(run.mock.callCount(), sentEarly);
    assert.deepEqual(keysOf(await calls.expect(...expected.map(() => "run"))), expected);
  }
});

test("a command repeats the terms of a call only if they differ from those of the previous call", async () => {
  const { calls, order } = stage();
  for (const [name, terms] of Object.entries({ a: "1", b: "1", c: "1", d: "2", e: "1" }))
    void order.release(name, { ...item(name), terms });
  assert.deepEqual((await calls.expect("run", "run"))[1].args[2], ["b1", "c", "d2", "e1", "canary"]);
});

test("a lone request that a newly sharded service refuses marks the service as sharded", async () => {
  const { calls, runner, request } = stage();
  const outcome = request("a");
  await calls.answer("run", new RedisReplyError("CROSSSLOT refused"));
  assert.deepEqual([outcome.state, runner.isSharded], ["rejected", true]);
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
    assert.deepEqual(rest.args[2], ["head", "100", "101", "canary"]);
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

test("a batch is sent early only if a call of the other kind concerns one of its names", async () => {
  for (const [sequence, cluster, expected] of [
    ["+a +b -c +d -e", false, ["a", "bd", "ce"]],
    ["+a -b +c -c", false, ["a", "c", "bc"]],
    ["+a +b -c +c", false, ["a", "c", "bc"]],
    ["-a -b -b", true, ["a", "bb"]],
  ]) {
    const { calls, order, request } = stage({ cluster });
    for (const [kind, name] of sequence.split(" "))
      void (kind === "+" ? request(name) : order.release(name, item(name)));
    assert.deepEqual(keysOf(await calls.expect(...expected.map(() => "run"))), expected, sequence);
  }
});

test("a flush sends both kinds of calls before the next command", async () => {
  const { calls, runner, order, request } = stage();
  for (const name of "ab") request(name);
  void order.release("c", item("c"));
  order.flush();
  void runner.run("renew", ["d"], ["d"], {});
  const sent = await calls.expect("run", "run", "run", "run");
  assert.deepEqual(
    sent.map(({ args }) => args[2]),
    ["a", "b", "c", "d"].map((name) => [name, "canary"]),
  );
});

test("a name is settled only when all its calls are, and a refused request does not fail the next", async () => {
  const { calls, order, request } = stage();
  const outcomes = [request("a"), request("a")];
  void order.release("a", item("a"));
  const [first, release] = await calls.expect("run", "run");
  await first.answer(new RedisReplyError("WRONGTYPE refused"));
  await release.answer(0);
  const settled = observe(order.settled(["other", "a"]));
  await calls.answer("run", "x");
  assert.deepEqual([outcomes[0].error.name, outcomes[1].value, settled.state], ["ConfigError", "x", "fulfilled"]);
});

test("a protected key is listed by its script, or on shards by the client before a request and after any call", async () => {
  for (const [cluster, protection, script, sequence, settings] of [
    [true, "on", "request", ["touch register", "run", "register"], "true, false, nil"],
    [true, "on", "renew", ["touch register run", "register"], "true, false, nil"],
    [true, "on", "expire", ["run"], "true, false, nil"],
    [true, "ended", "request", ["touch run"], "false, true, nil"],
    [false, "on", "request", ["touch run"], "true, false, string.sub(KEYS[1], 1, 4)"],
    [false, "ended", "request", ["touch run"], "false, true, nil"],
  ] as const) {
    const { calls, runner } = stage({ cluster });
    runner.cleanup = { touch: () => void calls.method("touch")(), register: calls.method("register") };
    runner.protection = protection;
    void runner.run(script, ["a"], [], {});
    for (const names of sequence) {
      const { name, args, answer } = (await calls.expect(...names.split(" "))).at(-1);
      if (name === "run") assert.ok(args[0].source.includes(`INDEX = ${settings}`));
      await answer("x");
    }
    await calls.expect();
  }
});

test("scripts are compiled once, and again when the server turns out to be sharded", async () => {
  const { calls, runner } = stage();
  const run = () => void runner.run("renew", ["a"], [], {});
  run();
  run();
  runner.mayBeOneItem(new RedisReplyError("CROSSSLOT"));
  run();
  const [first, second, third] = (await calls.expect("run", "run", "run")).map(({ args }) => args[0]);
  assert.deepEqual([first === second, first === third], [true, false]);
});

test("only renewals in a Cluster stop waiting for a node, and an outage is not retried item by item", async () => {
  for (const [topology, options, timers] of [
    [{ mayBeProxy: true }, { patienceMs: 100 }, 0],
    [{ cluster: true }, {}, 0],
    [{ cluster: true }, { patienceMs: 100 }, 1],
  ]) {
    const { clock, calls, runner } = stage(topology);
    const error = new Error("down");
    const outcome = observe(runner.runMany("renew", [], ["a", "b", "b"].map(item), options));
    const [fast, slow] = await calls.expect("run", "run");
    await fast.answer("7");
    assert.equal(clock.timers, timers);
    await slow.answer(error);
    assert.deepEqual([outcome.value, clock.timers], [["7", error, error], 0]);
  }
});
