/** Which replies count as durable results, and who is notified, with scripted commands. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { MongodbBackend } from "../../../src/engines/mongodb/backend.ts";
import { Connection } from "../../../src/engines/mongodb/connection.ts";
import { Documents } from "../../../src/engines/mongodb/documents.ts";
import { judgeRouter } from "../../../src/engines/mongodb/schema.ts";
import { Wakeups } from "../../../src/engines/mongodb/wakeups.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";

const document = (_id, version) => ({ _id, version, lastCallAt: new Date(7) });
const batch = (...firstBatch) => ({ cursor: { firstBatch } });
const swapTo = (version) => ({ expected: null, fields: { version, body: `body ${version}` } });

function stage(isReplicated = false) {
  const calls = new ScriptedCalls();
  const connection = {
    isReplicated,
    options: { clock: new ManualClock() },
    share: { maxCommands: 1 },
    db: async () => ({ client: { options: {} } }),
    run(command, options) {
      const sent = typeof command === "function" ? command(500) : command;
      return calls.method(Object.keys(sent)[0])(sent, options);
    },
  };
  const documents = new Documents(connection);
  return { calls, connection, modify: (...args) => observe(documents.modify(...args)) };
}

test("a write waits for the journal, and does not count if the kind of deployment has changed", async () => {
  for (const [isReplicated, operationTime, hello, expected] of [
    [false, undefined, undefined, "fulfilled"],
    [true, 1, undefined, "fulfilled"],
    [false, 1, { setName: "set" }, "rejected"],
    [true, undefined, {}, "rejected"],
    [true, undefined, { setName: "set" }, "fulfilled"],
  ]) {
    const { calls, modify } = stage(isReplicated);
    const outcome = modify("a");
    const [{ writeConcern }] = await calls.answer("findAndModify", { value: document("a"), operationTime });
    assert.deepEqual(writeConcern, isReplicated ? { w: "majority", j: true, wtimeout: 500 } : { w: 1, j: true });
    if (hello !== undefined) await calls.answer("hello", hello);
    assert.equal(outcome.state, expected);
  }
});

test("a read keeps the expiry, and an upsert without a document is an outage", async () => {
  const { calls, modify } = stage();
  const outcome = modify("a");
  const [{ update }] = await calls.answer("findAndModify", { value: null });
  assert.deepEqual(
    [update[0].$set.expiresAt, outcome.error.code],
    [{ $ifNull: ["$expiresAt", "$$NOW"] }, "ENGINE_UNAVAILABLE"],
  );
});

test("a batch trusts only documents that still have its id, and repeats the calls that are still wanted", async () => {
  const { calls, modify } = stage();
  const controller = new AbortController();
  const [, ...outcomes] = [
    modify("first"),
    modify("a", swapTo("1")),
    modify("b", swapTo("2")),
    modify("c"),
    modify("d", undefined, controller.signal),
  ];
  await calls.answer("findAndModify", { value: document("first") });
  const [{ updates, ordered }, { signal }] = await calls.answer("update", {});
  controller.abort();
  assert.deepEqual([ordered, signal.aborted, updates.every(({ upsert }) => upsert)], [false, false, true]);
  const [{ filter, projection }] = await calls.answer("find", batch(document("a", "1")));
  assert.deepEqual(filter, { _id: { $in: ["a", "b", "c", "d"] }, lastCall: updates[0].u[1].$set.lastCall.$literal });
  assert.deepEqual(projection.body, { $cond: [{ $in: ["$version", { $literal: ["1", "2"] }] }, "$$REMOVE", "$body"] });
  for (const call of await calls.expect("findAndModify", "findAndModify")) await call.answer({ value: document("") });
  const missing = { record: { version: null, body: null, nowMs: 7 }, isRepeated: true };
  assert.deepEqual(
    outcomes.map(({ value }) => value),
    [{ record: { version: "1", body: "body 1", nowMs: 7 }, isRepeated: false }, missing, missing, undefined],
  );
});

test("a batch with a failed statement is not queried, and a command is abandoned with its last caller", async () => {
  const { calls, modify } = stage();
  const controller = new AbortController();
  modify("first", undefined, controller.signal);
  for (const key of "ab") modify(key);
  controller.abort();
  assert.equal((await calls.answer("findAndModify", new Error("down")))[1].signal.aborted, true);
  await calls.answer("update", { writeErrors: [] });
  await calls.expect("findAndModify", "findAndModify");
});

function backendOf(t) {
  const { calls, connection } = stage();
  t.mock.method(Connection.prototype, "run", (...args) => connection.run(...args));
  t.mock.method(Documents.prototype, "modify", calls.method("modify"));
  t.mock.method(Wakeups.prototype, "send", calls.method("wake"));
  return { calls, backend: new MongodbBackend(connection.options) };
}

test("waiters are woken whenever a swap may have succeeded, with the record only if it has", async (t) => {
  const { calls, backend } = backendOf(t);
  for (const [result, ok, wakes] of [
    [(version) => ({ record: { version } }), true, true],
    [() => ({ record: { version: "other" }, isRepeated: true }), false, true],
    [() => ({ record: { version: "other" }, isRepeated: false }), false, false],
    [() => new Error("down"), undefined, true],
  ]) {
    const outcome = observe(backend.swap("key", null, { body: "body", wake: ["w"] }));
    const [call] = await calls.expect("modify");
    const { version } = call.args[1].fields;
    await call.answer(result(version));
    if (wakes) assert.deepEqual(await calls.answer("wake"), [["w"], "key", ...(ok ? [{ version, body: "body" }] : [])]);
    assert.equal(outcome.value?.ok, ok);
  }
});

test("a listing confirms the primary first, and neither it nor a poll reads bodies", async (t) => {
  const { calls, backend } = backendOf(t);
  const keys = Array.fromAsync(backend.list("a"));
  assert.equal((await calls.answer("modify", {}))[0], "probe");
  const [list] = await calls.answer("find", batch(document("ab"), document("b")));
  assert.deepEqual(
    [await keys, list.filter, list.projection, list.sort],
    [["ab"], { isFree: false, _id: { $gte: "a" } }, { _id: 1 }, { _id: 1 }],
  );
  const versions = backend.peekVersions(["a", "b"]);
  const [poll] = await calls.answer("find", batch(document("b", "1")));
  assert.deepEqual(
    [await versions, poll.filter, poll.projection],
    [[null, "1"], { _id: { $in: ["a", "b"] } }, { version: 1 }],
  );
  assert.deepEqual(backend.traits, { engine: "mongodb", survivesRestart: true, survivesFailover: false });
});

test("connecting refuses a router", async (t) => {
  const { calls, backend } = backendOf(t);
  t.mock.method(Connection.prototype, "db", async () => ({ client: { options: {} } }));
  backend.prepare = async (_, hello) => judgeRouter(hello);
  const refused = assert.rejects(backend.open("id"), { code: "CONFIG", message: /accept=routers/ });
  await calls.answer("hello", { maxWireVersion: 13, isWritablePrimary: true, msg: "isdbgrid" });
  await refused;
});

test("connecting warns of an old driver, and disconnects if it is abandoned", async (t) => {
  const { calls, backend } = backendOf(t);
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  t.mock.method(Connection.prototype, "db", async () => ({ client: { options: {} } }));
  backend.prepare = calls.method("prepare");
  const disconnectOn = t.mock.method(Connection.prototype, "disconnectOn").mock;
  t.mock.method(Wakeups.prototype, "close", calls.method("close"));
  const controller = new AbortController();
  void backend.open("id", controller.signal);
  await calls.answer("hello", { maxWireVersion: 13, isWritablePrimary: true });
  await calls.answer("prepare", [{ subject: "driver", verdict: "unsafe", found: "old" }]);
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[1].code),
    ["HOLDFAST_UNSAFE_SERVER"],
  );
  controller.abort();
  await calls.expect("close");
  assert.equal(disconnectOn.calls[0].arguments[0], controller.signal);
});
