/** The client's side of Redis recovery, with scripted replies: the marker, the restore, the answer and the gates. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { RedisReplyError } from "../../../src/clients/redis/index.ts";
import { ClusterRecovery } from "../../../src/engines/redis/recovery/cluster.ts";
import { Marker } from "../../../src/engines/redis/recovery/marker.ts";
import { Restorer } from "../../../src/engines/redis/recovery/restorer.ts";
import { RollCall } from "../../../src/engines/redis/recovery/roll-call.ts";
import { ServerRecovery } from "../../../src/engines/redis/recovery/server.ts";
import { sleep } from "../../../src/runtime/clock.ts";
import { ManualClock } from "../../../src/testing/index.ts";

const settings = (recoveryMs = 30_000) => ({ clock: new ManualClock(), prefix: "p:", recoveryMs });

/** A reply of marker.lua from a server that has run for long. */
function reply(changes = {}) {
  const open = { server: "a -", createdAt: 7, lossAt: 0, cause: "-", lossAgeMs: 0, closedMs: 0, ageMs: 9_000 };
  return Object.values({ ...open, uptimeMs: 90_000, refusal: "", ...changes }).map(String);
}

test("a check sends the previous reply, with its age when the command is written", async () => {
  const options = settings();
  const { clock } = options;
  const marker = new Marker("m", options, new AbortController().signal);
  const sent = [];
  const run = async (_, keys, args) => {
    await sleep(clock, 100);
    sent.push([...keys, ...args()]);
    await sleep(clock, 10);
    return reply({ lossAt: 5, cause: "flush", lossAgeMs: 3, closedMs: 50 });
  };
  const startMs = clock.monotonicMs();
  const [state] = await Promise.all([marker.check(run, {}), clock.advance(1_000)]);
  assert.deepEqual([state.loss, state.closedUntilMs - startMs], [{ cause: "flush", ageMs: 3 }, 149]);
  assert.equal(marker.guardedMs(), 9_900);
  const answer = { deadline: "12", id: "x" };
  await Promise.all([marker.check(run, { channels: ["c", "d"], isPassive: true, answer }), clock.advance(1_000)]);
  assert.deepEqual(sent[0].toSpliced(2, 1), ["m", "", "0", "0", "-", "30000", "", "", "", ""]);
  assert.deepEqual(sent[1], ["m", "a -", "1000", "7", "5", "flush", "30000", "c d", "1", "12", "x"]);
});

test("a marker guards nothing if it does not identify the server, or was not written", async () => {
  const marker = new Marker("m", settings(), new AbortController().signal);
  for (const changes of [{ server: "- -" }, { refusal: "OOM" }]) {
    await marker.check(async () => reply(changes), {});
    assert.equal(marker.guardedMs(), undefined);
  }
});

test("only a denied key is a configuration error", async () => {
  const marker = new Marker("m", settings(), new AbortController().signal);
  const failWith = (text) => marker.check(() => Promise.reject(new RedisReplyError(text)), {});
  for (const text of ["NOPERM no permissions to access a key", "NOPERM one of the keys"])
    await assert.rejects(failWith(text), { code: "CONFIG" });
  for (const text of ["NOPERM no permissions to run evalsha", "ERR no such key"])
    await assert.rejects(failWith(text), RedisReplyError);
});

test("only a client's first check waits for a young server, and only if that has recorded no loss", async () => {
  async function checksOn(...servers) {
    const marker = new Marker("m", settings(), new AbortController().signal);
    let checks = 0;
    for (const server of servers) await marker.checkAfterStartup(async () => (checks++, reply(server)), {});
    return checks;
  }
  const [young, justReached] = [{ uptimeMs: 1_999 }, { uptimeMs: 5_000, ageMs: 1_999 }];
  assert.deepEqual([await checksOn(young), await checksOn({}, young)], [2, 2]);
  assert.equal(await checksOn({ ...young, cause: "restart" }), 1);
  assert.deepEqual([await checksOn({ ...justReached, ageMs: 2_000 }), await checksOn(justReached)], [1, 2]);
});

const claim = (requestId, isDoubtful = false) => ({
  request: { name: "n", requestId },
  token: 5n,
  leaseMs: 9.5,
  isDoubtful,
});

/** A store that logs what its restorer does. */
function createHolder(claims, replies = claims.map(() => 1)) {
  const log = [];
  const events = {
    requests: new Set(claims.map(({ request }) => request.requestId)),
    claims: () => (log.push("read claims"), claims),
    requeuePending: () => log.push("requeue"),
    check: (requestId) => log.push(`check ${requestId}`),
  };
  const runMany = async (script, head, items) => {
    log.push([script, ...head, ...items.flatMap(({ args }) => args)].join(" "));
    return replies;
  };
  const parts = {
    runner: { obeysRollCalls: true, runMany },
    order: {
      settled: () =>
        turn()
          .then(turn)
          .then(() => log.push("settled")),
    },
    wakeups: { channel: "me", isPolling: false },
    encoder: { request: ({ requestId }) => requestId },
  };
  const withdraw = async (_, requestId) => void log.push(`withdraw ${requestId}`);
  return { log, events, parts, restorer: new Restorer(events, "p:", { parts: () => parts, withdraw }) };
}

function rollCallOf(restorer, sendAnswer, recoveryMs = 30_000) {
  return new RollCall({ database: 3, keyPrefix: "k " }, settings(recoveryMs), restorer, sendAnswer);
}

test("a subscriber replaces its pending requests, restores its locks, and only then answers", async () => {
  const { log, restorer } = createHolder([claim("a")]);
  const rollCall = rollCallOf(restorer, async ({ deadline }) => log.push(`answer ${deadline}`));
  for (const message of ["", "x12", "12x"]) rollCall.heard(message);
  rollCall.heard("12");
  assert.deepEqual(log, ["requeue"]);
  await rollCall.attempted();
  assert.deepEqual(log, ["requeue", "settled", "read claims", "restore me 12 a 5 10", "answer 12"]);
  assert.deepEqual(rollCall.channels, ["p:wakeup:roll-call:3:k%20p%3A"]);
});

test("a lock that was not restored is checked, and one that has been released meanwhile is withdrawn", async () => {
  const { log, events, restorer } = createHolder(
    ["kept", "taken", "released"].map((id) => claim(id)),
    [1, 0, 1],
  );
  events.requests.delete("released");
  await restorer.restoreHeld("12");
  assert.deepEqual(log.slice(3), ["check taken", "withdraw released"]);
});

test("a failed restore, or a lock in doubt, prevents the answer but not the restore of other locks", async () => {
  await assert.rejects(createHolder([claim("a"), claim("b")], [1, new Error("OOM")]).restorer.restoreHeld("12"), /OOM/);
  const { log, restorer } = createHolder([claim("a", true), claim("b")], [1]);
  await assert.rejects(restorer.restoreHeld("12"), /may have been stolen/);
  assert.equal(log.at(-1), "restore me 12 b 5 10");
});

for (const [what, impair] of Object.entries({
  polls: ({ wakeups }) => (wakeups.isPolling = true),
  "does not obey roll calls": ({ runner }) => (runner.obeysRollCalls = false),
})) {
  test(`a client that ${what} answers only if it holds nothing`, async () => {
    const [idle, holder] = [createHolder([]), createHolder([claim("a")])];
    for (const { parts } of [idle, holder]) impair(parts);
    await idle.restorer.restoreHeld("12");
    await assert.rejects(holder.restorer.restoreHeld("12"), /may have missed a steal/);
  });
}

test("a store that is still opening has nothing to restore", () =>
  new Restorer({}, "p:", { parts: () => undefined }).restoreHeld("12"));

test("an abstention withholds the answer to the calls so far, but not to later ones", async () => {
  const answers = [];
  const rollCall = rollCallOf(createHolder([]).restorer, async ({ deadline }) => answers.push(deadline));
  rollCall.heard("1");
  rollCall.abstain();
  rollCall.heard("2");
  await rollCall.finish();
  assert.deepEqual(answers, ["2"]);
});

test("a failed answer is repeated with the same id, for the last time when the client closes", async () => {
  const ids = [];
  const third = Promise.withResolvers();
  const rollCall = rollCallOf(createHolder([]).restorer, async ({ id }) => {
    if (ids.push(id) === 3) third.resolve(rollCall.finish());
    throw new Error("reset");
  });
  const alive = setInterval(() => {}, 1_000);
  rollCall.heard("1");
  await third.promise.finally(() => clearInterval(alive));
  assert.deepEqual([ids.length, new Set(ids).size], [4, 1]);
});

test("an answer is not repeated after it has succeeded, or after recoveryMs", async () => {
  for (const [recoveryMs, send] of [
    [30_000, async () => {}],
    [0, () => Promise.reject(new Error("reset"))],
  ]) {
    let attempts = 0;
    const rollCall = rollCallOf(createHolder([]).restorer, () => (attempts++, send()), recoveryMs);
    rollCall.heard("1");
    await rollCall.finish();
    assert.equal(attempts, 1);
  }
});

/** A server that gives these replies in order, and then repeats the last. */
function createServer(...replies) {
  const log = [];
  const respond = async (args) => {
    log.push(args[7] === "1" ? "passive check" : "check");
    const next = replies.length > 1 ? replies.shift() : replies[0];
    await turn();
    log.push("reply");
    return next instanceof Error ? Promise.reject(next) : reply(next);
  };
  const redis = { database: 0, keyPrefix: "", run: (_, __, ___, { lateArgs }) => respond(lateArgs()) };
  const wakeups = {
    isDormant: false,
    resubscribe: async () => void log.push("subscribe"),
    leaveRollCalls: async () => void log.push("leave"),
  };
  const options = settings();
  const recovery = new ServerRecovery(redis, options, wakeups, createHolder([]).restorer);
  const connection = { run: (_, __, args) => respond(args) };
  const checks = () => log.filter((line) => line !== "reply");
  return { log, checks, wakeups, recovery, connection, gate: recovery.gateOf(), clock: options.clock };
}

const CLOSED = { closedMs: 400, ageMs: 0 };
const FAILED_OVER = { cause: "failover", lossAgeMs: 1_000 };

test("opening waits for a roll call that is in progress, but does not fail because of it", async () => {
  const checksToOpen = async (...replies) => {
    const { checks, recovery } = createServer(...replies);
    await recovery.open();
    return checks().length;
  };
  const counts = [await checksToOpen({}), await checksToOpen(CLOSED, CLOSED, {}), await checksToOpen({ closedMs: 9 })];
  assert.deepEqual(counts, [1, 3, 2]);
});

test("a client calls the roll only while it is subscribed", async () => {
  const { checks, wakeups, recovery, connection } = createServer({});
  await recovery.checkConnection(connection);
  await recovery.reopened();
  wakeups.isDormant = true;
  recovery.gateOf().invalidate();
  await recovery.open();
  await Promise.all([recovery.reopened(), recovery.reopened()]);
  assert.deepEqual(checks(), ["passive check", "check", "passive check", "subscribe", "check"]);
});

test("a closing client leaves the roll after its checks, and then starts no call", async () => {
  const { log, recovery, gate, clock } = createServer({});
  const checking = gate.refresh(clock.monotonicMs());
  await Promise.all([recovery.close(), checking]);
  gate.invalidate();
  await gate.refresh(clock.monotonicMs());
  await recovery.reopened();
  assert.deepEqual(log, ["check", "reply", "leave", "passive check", "reply", "passive check", "reply"]);
});

test("a failure during a roll call is reported as an error of the engine", () =>
  assert.rejects(createServer(new RedisReplyError("LOADING the dataset")).recovery.reopened(), {
    code: "ENGINE_UNAVAILABLE",
  }));

test("a slow roll call and a refused marker are reported", async () => {
  await assert.rejects(createServer({ closedMs: 70, ageMs: 501 }).recovery.reopened(), /in a flush.* another 70 ms/);
  await createServer({ closedMs: 70, ageMs: 500 }, {}).recovery.reopened();
  await assert.rejects(createServer({ refusal: "MISCONF disk full" }).recovery.reopened(), /disk full/);
});

for (const [what, check] of Object.entries({
  "the first check": ({ recovery }) => recovery.open(),
  "a new connection": ({ recovery, connection }) => recovery.checkConnection(connection),
  "a roll call": ({ recovery }) => recovery.reopened(),
})) {
  test(`the gate learns of a loss from ${what}, which also reports a failure`, async () => {
    const server = createServer(FAILED_OVER);
    await check(server);
    assert.equal(server.gate.closedMs(0), 29_000);
    await assert.rejects(check(createServer(new RedisReplyError("ERR broken"))), /broken/);
  });
}

test("a check during a roll call does not cover the time after its deadline", async () => {
  const { recovery, connection, gate, clock } = createServer(CLOSED);
  await recovery.checkConnection(connection);
  assert.deepEqual([gate.covers(clock.monotonicMs() + 398), gate.covers(clock.monotonicMs() + 399)], [true, false]);
});

test("nor does a check in its last millisecond", async () => {
  const { recovery, gate, clock } = createServer({ closedMs: 1 });
  await assert.rejects(recovery.reopened(), /in a flush/);
  assert.equal(gate.covers(clock.monotonicMs()), false);
});

test("a node of a Cluster that lacks the marker's slot is unguarded", async () => {
  const { recovery, connection, gate } = createServer(new RedisReplyError("MOVED 1 127.0.0.1:1"));
  await recovery.open();
  await recovery.checkConnection(connection);
  assert.equal(gate.closedMs(0), 0);
});

test("a redirection discards the checks of the master that sent it", async () => {
  const redis = { masterOf: (key) => (key.includes("first") ? "a" : "b"), masters: () => ["a", "b"], nodeIdOf: String };
  const options = settings();
  const recovery = new ClusterRecovery(redis, options);
  const gates = ["first", "second"].map((name) => recovery.gateOf(name));
  for (const gate of gates) await gate.verify(async () => undefined);
  for (const address of ["a", "unknown"]) redis.onRedirection(address);
  assert.deepEqual(
    gates.map((gate) => gate.covers(options.clock.monotonicMs())),
    [false, true],
  );
});
