/** The scheduling rules of the SQL pool, on a manual clock. The engines' tests repeat the main ones on real servers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { CommandQueue, MAX_QUEUED } from "../../../src/clients/sql/command-queue.ts";
import { SqlPool } from "../../../src/clients/sql/pool.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";

/** A pool with `open` connections. The test settles each batch and each connection attempt. */
function setUp(t, { open = 1, ...options } = {}) {
  const clock = new ManualClock();
  const [batches, attempts, connections] = [[], [], []];
  const outcomes = new Map();
  const locked = new Set();
  const newConnection = () => {
    const connection = {
      isDestroyed: false,
      onEnd: (listener) => (connection.ended = listener),
      destroy: () => (connection.isDestroyed = true),
    };
    connections.push(connection);
    return connection;
  };
  const run = (connection, commands) =>
    new Promise((resolve, reject) => {
      batches.push({ connection, commands, answer: () => resolve(commands), fail: (kind) => reject(new Error(kind)) });
    });
  const pool = new SqlPool({
    clock,
    server: "SQL",
    size: 1,
    reserved: 0,
    commandTimeoutMs: 5_000,
    connectTimeoutMs: 10_000,
    idleTimeoutMs: 0,
    isNeeded: () => false,
    maxBatchSize: 3,
    connect: (signal) =>
      new Promise((resolve, reject) => attempts.push({ signal, accept: () => resolve(newConnection()), reject })),
    canShare: () => true,
    run,
    ping: (connection) => run(connection, ["ping"]),
    findLocked: async (_, names) => names.filter((name) => locked.has(name)),
    classify: (error) => error.message,
    toError: (error) => error,
    ...options,
  });
  for (let n = 0; n < open; n++) pool.adopt(newConnection());
  t.after(() => pool.close());
  /** The first letter of a command is its lock name. */
  const send = (commands, sendOptions = {}) => {
    for (const command of commands.split(" ")) {
      pool.send(command, { name: command[0], ...sendOptions }).then(
        (result) => outcomes.set(command, result),
        (error) => outcomes.set(command, error.message),
      );
    }
    return nextTurn();
  };
  const pass = async (ms = 0) => {
    await nextTurn();
    await clock.advance(ms);
    await nextTurn();
  };
  const sent = () => batches.map((batch) => batch.commands.join(" "));
  return { pool, batches, attempts, connections, outcomes, locked, send, pass, sent };
}

test("gathering commands share a batch across priorities, but a name has only one priority in it", async (t) => {
  const { send, sent, batches, pass } = setUp(t, { maxBatchSize: 9 });
  const release = { gathers: true, priority: "release", mayOvertake: true };
  await Promise.all([send("a2 c1", { gathers: true }), send("a1 b1", release)]);
  batches[0].answer();
  await pass();
  assert.deepEqual(sent(), ["a1 b1 c1", "a2"]);
});

test("gathering commands wait for the oldest connection, unless its batch has taken 20 ms", async (t) => {
  const { send, sent, batches, connections, attempts, pass } = setUp(t, { open: 2, size: 3, gatheringSize: () => 1 });
  for (const command of ["a", "b", "c"]) await send(command, { gathers: true });
  await send("p", { gathers: true, connection: connections[1] });
  batches[1].answer();
  await pass(19);
  assert.deepEqual([sent(), attempts.length], [["a", "p"], 0]);
  await pass(1);
  assert.deepEqual(sent(), ["a", "p", "b c"]);
  for (const batch of batches) batch.answer();
  await pass();
  await send("d", { gathers: true });
  assert.equal(batches.at(-1).connection, connections[0]);
});

test("batches follow priority, and names take turns", async (t) => {
  const { send, sent, batches, pass } = setUp(t);
  await send("a1 a2 a3 a4 b1");
  await send("k", { priority: "keep-alive" });
  await send("a0", { priority: "release" });
  await send("r", { priority: "renewal" });
  for (const batch of batches) {
    batch.answer();
    await pass();
  }
  assert.deepEqual(sent(), ["a1 a2 a3", "r", "a0", "k", "b1 a4"]);
});

test("a name occupies one connection, and only a renewal uses the reserved one", async (t) => {
  const { send, sent } = setUp(t, { open: 3, size: 2, reserved: 1 });
  for (const command of ["a1", "a2", "b1", "c1"]) await send(command);
  await send("r", { priority: "renewal" });
  assert.deepEqual(sent(), ["a1", "b1", "r"]);
});

test("a pinned release waits for its connection and is not overtaken", async (t) => {
  const { send, sent, batches, pass } = setUp(t, { open: 2, size: 2 });
  await send("x");
  await send("a0", { priority: "release", connection: batches[0].connection });
  await send("a1");
  batches[0].answer();
  await pass();
  assert.deepEqual(sent(), ["x", "a0"]);
  assert.equal(batches[1].connection, batches[0].connection);
});

test("after a conflict only the blocked name fails", async (t) => {
  const { send, batches, pass, outcomes } = setUp(t);
  await send("a b c");
  for (const batch of batches) {
    if (batch.commands.includes("b")) batch.fail("conflict");
    else batch.answer();
    await pass(100);
  }
  assert.deepEqual(Object.fromEntries(outcomes), { a: "a", b: "conflict", c: "c" });
});

test("names that wait for locked rows occupy at most half of the connections", async (t) => {
  const { send, batches, pass, sent, locked } = setUp(t, { open: 2, size: 2 });
  locked.add("a").add("b");
  await send("a b");
  await pass(1_000);
  batches[0].fail("conflict");
  for (let n = 0; n < 5; n++) await pass(100);
  await send("c");
  assert.deepEqual([sent().length, sent().at(-1)], [3, "c"]);
});

test("after a lock timeout, free names precede blocked ones, even on a single connection", async (t) => {
  const { send, batches, pass, sent, locked } = setUp(t);
  for (const name of "abde") locked.add(name);
  await send("a b c");
  await send("d e", { priority: "release" });
  await send("f");
  await pass(1_000);
  batches[0].fail("conflict");
  for (let n = 1; n < 3; n++) {
    await pass(100);
    batches[n].answer();
  }
  assert.deepEqual(sent(), ["a b c", "f", "c"]);
});

test("a blocked name runs when its row is unlocked, or fails on time, without waiting for its turn", async (t) => {
  const { send, batches, pass, sent, locked, outcomes } = setUp(t, { open: 2, size: 2, commandTimeoutMs: 2_000 });
  for (const name of "abc") locked.add(name);
  await send("a b c");
  await pass(1_000);
  batches[0].fail("conflict");
  for (let n = 0; n < 3; n++) await pass(100);
  const [unlocked, late] = ["a", "b", "c"].filter((name) => name !== sent()[1]);
  locked.delete(unlocked);
  await pass(100);
  batches[2].answer();
  for (let n = 0; n < 8; n++) await pass(100);
  assert.deepEqual(Object.fromEntries(outcomes), { [unlocked]: unlocked, [late]: "conflict" });
});

test("names that are blocked although their rows are unlocked also occupy at most half of the connections", async (t) => {
  const { send, batches, pass } = setUp(t, { open: 2, size: 2, commandTimeoutMs: 60_000 });
  await send("a b");
  for (const round of [[0], [1, 2]]) {
    await pass(1_000);
    for (const index of round) batches[index].fail("conflict");
    for (let n = 0; n < 5; n++) await pass(100);
  }
  assert.equal(batches.length, 4);
});

test("incident 81: the timeout measures server silence, not time in the queue", async (t) => {
  const { send, batches, pass, outcomes } = setUp(t, { maxBatchSize: 1 });
  await send("a b c d e");
  for (let n = 0; n < 3; n++) {
    await pass(4_000);
    batches[n].answer();
  }
  await pass(6_000);
  const timeout = "SQL did not respond within 5000 ms";
  assert.deepEqual([...outcomes.values()], ["a", "b", "c", timeout, timeout]);
});

for (const death of ["reset", "silence"]) {
  test(`after ${death}, all idle connections are replaced and the command is resent once`, async (t) => {
    const { send, batches, attempts, connections, pass, outcomes } = setUp(t, { open: 3, size: 3 });
    await pass(2_000);
    await send("a");
    if (death === "reset") batches[0].fail("broken");
    await pass(600);
    attempts[0].accept();
    await pass();
    assert.deepEqual(
      connections.filter((each) => !each.isDestroyed),
      [batches[1].connection],
    );
    batches[1].fail("broken");
    await pass();
    assert.equal(outcomes.get("a"), "broken");
  });
}

test("a slow connection that answers before its replacement is kept", async (t) => {
  const { pool, send, sent, batches, attempts, connections, pass } = setUp(t);
  await send("r", { priority: "renewal" });
  await pass(600);
  batches[0].answer();
  await pass();
  attempts[0].accept();
  await pass();
  assert.deepEqual([sent(), pool.connections, connections[1].isDestroyed], [["r"], [connections[0]], true]);
});

test("a command that is not idempotent follows a ping and is never resent", async (t) => {
  const { send, sent, batches, pass, outcomes, attempts } = setUp(t);
  await pass(2_000);
  await send("e", { isIdempotent: false });
  batches[0].answer();
  await pass(1_000);
  batches[1].fail("broken");
  await pass();
  assert.deepEqual([sent(), outcomes.get("e"), attempts.length], [["ping", "e"], "broken", 0]);
});

test("at the server's connection limit the remaining connection serves everything", async (t) => {
  const { send, batches, attempts, pass, outcomes } = setUp(t, { open: 2, size: 2 });
  await send("a");
  batches[0].fail("broken");
  await pass();
  attempts[0].reject(new Error("too many connections"));
  await pass();
  batches[1].answer();
  await pass();
  assert.equal(outcomes.get("a"), "a");
});

test("an idle pool does not reconnect, and a connection attempt has a deadline", async (t) => {
  const { send, attempts, connections, pass, outcomes } = setUp(t, { connectTimeoutMs: 1_000 });
  connections[0].ended();
  await pass(60_000);
  assert.equal(attempts.length, 0);
  await send("a");
  await pass(1_100);
  assert.equal(outcomes.get("a"), "could not connect to SQL within 1000 ms");
  attempts[0].accept();
  await pass();
  assert.ok(attempts[0].signal.aborted && connections[1].isDestroyed);
});

test("a full queue refuses requests but accepts renewals, and close rejects the rest", async (t) => {
  const { pool, send, sent } = setUp(t);
  const queued = Promise.allSettled(Array.from({ length: MAX_QUEUED }, () => pool.send("a", { name: "a" })));
  const refused = assert.rejects(pool.send("b"), /more than 50000 commands/);
  await send("r", { priority: "renewal" });
  await refused;
  assert.deepEqual(sent(), ["r"]);
  pool.close();
  assert.ok((await queued).every((each) => each.status === "rejected"));
});

test("a command that keeps losing races is retried beyond the command timeout, but not forever", async (t) => {
  const { send, batches, pass, outcomes } = setUp(t, { isLostRace: () => true });
  await send("a");
  for (const batch of batches) {
    batch.fail("conflict");
    await pass(1_000);
  }
  assert.deepEqual([batches.length, outcomes.get("a")], [66, "conflict"]);
});

test("a release may overtake a request in flight, and later commands of the name wait for both", async (t) => {
  const { send, sent, batches, pass } = setUp(t, { open: 4, size: 4 });
  await send("a1");
  await send("a2", { priority: "release", mayOvertake: true });
  await send("a3");
  await send("a4", { priority: "release", mayOvertake: true });
  await send("a5", { priority: "release" });
  assert.deepEqual(sent(), ["a1", "a2"]);
  for (const [index, expected] of [
    [1, ["a4"]],
    [2, ["a4"]],
    [0, ["a4", "a5"]],
    [3, ["a4", "a5", "a3"]],
  ]) {
    batches[index].answer();
    await pass();
    assert.deepEqual(sent().slice(2), expected);
  }
});

test("requests leave an awaited connection free, and open a second one if necessary", async (t) => {
  const { send, batches, pass, attempts, connections } = setUp(t, {
    size: 2,
    isAwaited: (connection) => connection === connections[0],
  });
  await send("a");
  attempts[0].accept();
  await pass(1);
  batches[0].answer();
  await pass();
  await send("b");
  assert.equal(batches[1].connection, connections[1]);
});

for (const [heardAtMs, expected] of [
  [4_000, ["a1", "b", "a1"]],
  [1_000, ["a1", "b", "a2"]],
]) {
  test(`a command that times out keeps its place only if the server still responds (last at ${String(heardAtMs)} ms)`, async (t) => {
    const { send, sent, batches, pass, outcomes } = setUp(t, { open: 2, size: 2, maxBatchSize: 1 });
    for (const command of ["a1", "b"]) await send(command);
    await pass(heardAtMs);
    batches[1].answer();
    await send("a2");
    await pass(5_100 - heardAtMs);
    assert.deepEqual(sent(), expected);
    assert.equal(outcomes.has("a1"), expected[2] !== "a1");
  });
}

test("a renewal that the server is still running keeps its connection, and the next one gets as long", async (t) => {
  const { send, sent, batches, attempts, pass, outcomes } = setUp(t, { findWorking: async () => () => true });
  await send("r1", { priority: "renewal" });
  await pass(600);
  attempts[0].accept();
  await pass(900);
  batches[0].answer();
  await pass();
  await send("r2", { priority: "renewal" });
  await pass(2_000);
  assert.deepEqual([sent(), outcomes.get("r1"), attempts.length], [["r1", "r2"], "r1", 1]);
});

test("a connection that dies during a slow command is raced again", async (t) => {
  let isWorking = true;
  const { send, sent, attempts, pass } = setUp(t, { findWorking: async () => () => isWorking });
  await send("r", { priority: "renewal" });
  for (const delayMs of [600, 1_300]) {
    await pass(delayMs);
    assert.deepEqual(sent(), ["r"]);
    attempts.at(-1).accept();
    await pass();
    isWorking = false;
  }
  assert.deepEqual(sent(), ["r", "r"]);
});

test("a cancelled command joins no batch", async (t) => {
  const { send, sent, batches, pass, outcomes } = setUp(t);
  await Promise.all([send("a"), send("b", { isCancelled: () => true }), send("c")]);
  batches[0].answer();
  await pass();
  assert.deepEqual([sent(), outcomes.get("b")], [["a c"], "the command was cancelled"]);
});

for (const [state, options] of Object.entries({
  "all connections are busy": { open: 1, size: 2 },
  "only the reserved connection is free": { open: 2, size: 1, reserved: 1 },
})) {
  test(`queueing a command takes constant time while ${state}`, async (t) => {
    const { pool, send } = setUp(t, options);
    const peek = Reflect.get(CommandQueue.prototype, "peek");
    let examined = 0;
    t.mock.method(CommandQueue.prototype, "peek", function (...parameters) {
      const accepts = parameters.pop();
      return peek.call(this, ...parameters, (call) => (examined++, accepts(call)));
    });
    await send("x");
    const count = 300;
    for (let n = 0; n < count; n++) {
      pool.send(`command ${n}`, { name: `name ${n}` }).catch(() => {});
      await nextTurn();
    }
    assert.ok(examined <= 2 * count, `${examined} commands were examined`);
  });
}

for (const [ending, outcome] of [
  ["answer", "a"],
  ["fail", "refused"],
]) {
  test(`a retired connection runs no batch after its current one (${ending})`, async (t) => {
    const { pool, send, batches, attempts, connections, outcomes, pass } = setUp(t, { open: 2 });
    await send("a");
    await send("b");
    const busy = batches[0].connection;
    const open = () => connections.filter(({ isDestroyed }) => !isDestroyed);
    pool.retireConnections();
    assert.deepEqual(open(), [busy]);
    batches[0][ending]("refused");
    await pass();
    assert.deepEqual([outcomes.get("a"), open(), batches.length], [outcome, [], 1]);
    attempts[0].accept();
    await pass();
    assert.deepEqual([batches[1].commands, batches[1].connection], [["b"], connections[2]]);
  });
}
