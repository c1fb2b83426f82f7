/** Which statements the SQL fence sends for each dialect and timeout, and what it concludes from their results. */
import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { LIBRARIES } from "../../src/fence/libraries/index.ts";
import { StreamFlag } from "../../src/fence/sql/stream-flag.ts";
import { hookStreams } from "../../src/fence/transaction/mysql/streams.ts";
import { FenceRow } from "../../src/fence/sql/row.ts";
import { Statements } from "../../src/fence/sql/statements.ts";
import { sqlFence, streamFlagOf } from "../../src/fence/sql/fence.ts";
import { observe, ScriptedCalls } from "../core/scripted-calls.ts";
import { replaceSystemClock } from "./system-clock.ts";

const MARK = { epoch: 1, token: 7n };
const PROBE = "set-savepoint release-savepoint";
const DOWN = new Error("down");
const DEADLOCK = new Error("Deadlock found");
const CLOSED = Object.assign(new Error("closed"), { fatal: true });
const newHooks = () => ({ before: () => ["before"], after: () => ["after"], heartbeat: "heartbeat" });

/** A connection of mysql2 that records its statements. */
function driver() {
  const sent = [];
  function query(sql, callback) {
    sent.push({ sql, callback });
    return Object.assign(new EventEmitter(), { stream() {} });
  }
  const members = { addCommand() {}, execute: query, query };
  return { connection: Object.assign(new EventEmitter(), members), sent };
}

function sessionOf(tx) {
  return {
    hookStreams: async (hooks) => hookStreams(await LIBRARIES.mysqlConnectionOf(tx), hooks),
    isConflict: (error) => LIBRARIES.errors.isConflict(error),
  };
}

let sessions = 0;

function stage(dialect, stallMs = 3_000, holder = 7n) {
  const calls = new ScriptedCalls();
  const statements = {
    dialect,
    table: "t",
    format: (name) => name,
    run: (_, name, values) => calls.method(name)(values),
  };
  const open = (resource = "x") => new FenceRow(statements, undefined, resource, stallMs, holder);
  /** Answers the statements, of which those with a "!" return the mark. Resolves to their arguments, with the first timeout. */
  async function play(script) {
    const values = {};
    for (const step of script.split(" ")) {
      const rows = step.startsWith("read-") ? [{ id: `${++sessions} 50` }] : step.endsWith("!") ? [MARK] : [];
      const [given] = await calls.answer(step.replace("!", ""), rows);
      Object.assign(values, given, { seconds: values.seconds ?? given.seconds });
    }
    return values;
  }
  return { calls, statements, open, play };
}

test("an entry bounds its wait only where the server would wait longer", async () => {
  for (const [dialect, stallMs, script, seconds] of [
    ["sqlite", 3_000, "enter!"],
    ["postgres", Infinity, "enter seen!"],
    ["postgres", 30_000, "try-enter!"],
    ["postgres", 3_000, "try-enter try-seen lock enter!"],
    ["mysql", 25_000, "enter seen!"],
    ["mysql", 24_999, "read-lock-timeout enter seen!"],
    ["mysql", 1_100, "read-lock-timeout set-lock-timeout enter seen! set-lock-timeout", 3],
  ]) {
    const { open, play } = stage(dialect, stallMs);
    const outcome = observe(open().enter(MARK, 7n));
    const values = await play(script);
    assert.deepEqual([outcome.value, seconds && values.seconds], [MARK, seconds]);
  }
});

test("on MySQL, a holder waits without a bound only for a row that it has entered before", async () => {
  const { calls, open, play } = stage("mysql");
  const holder = {};
  for (let count = 0; count < 2; count++) observe(open().enter(MARK, holder));
  const bounded = "read-lock-timeout set-lock-timeout enter! set-lock-timeout";
  await calls.answer("read-lock-timeout", DOWN);
  await play(bounded);
  for (const [resource, entering, script] of [
    ["y", holder, bounded],
    ["x", {}, bounded],
    ["x", holder, "enter!"],
  ])
    await Promise.all([open(resource).enter(MARK, entering), play(script)]);
});

test("a lock without a token passes its limits to the server", async () => {
  for (const [dialect, stallMs, waitMs, script, expected] of [
    ["postgres", 3_000, undefined, "lock locked!", [3_000, 6_000, undefined]],
    ["postgres", Infinity, undefined, "lock locked!", [2 ** 31 - 1, 0, undefined]],
    ["mysql", 3_000, Infinity, `${PROBE} lock`, [3_000, 0, undefined]],
    ["mysql", 3_000, 0, `${PROBE} read-lock-timeout set-lock-timeout lock set-lock-timeout`, [3_000, 1, 1]],
  ] as const) {
    const { open, play } = stage(dialect, stallMs);
    const [, values] = await Promise.all([open().lock(waitMs), play(script)]);
    assert.deepEqual(
      [values.hexName, values.token, values.stallMs, values.waitMs, values.seconds],
      ["78", 0n, ...expected],
    );
  }
});

test("a failed wait restores the session's timeout, and keeps its own error", async () => {
  const { calls, open, play } = stage("mysql");
  const outcome = observe(open().lock());
  await play(`${PROBE} read-lock-timeout set-lock-timeout`);
  await calls.answer("lock", DOWN);
  await calls.answer("set-lock-timeout", new Error("closed"));
  assert.equal(outcome.error, DOWN);
});

test("an entry identifies its lock, unless that is unknown", async () => {
  for (const [holder, lockId] of [
    [{ name: "x" }, 0],
    [{ name: "abc" }, 0xba7816bf >>> 1],
    [7n, "NULL"],
    [{}, "NULL"],
  ]) {
    const { open, play } = stage("postgres", 3_000, holder);
    const [, values] = await Promise.all([open().enter(MARK, holder), play("try-enter!")]);
    assert.equal(values.lockId, lockId);
  }
});

test("a transaction has ended if the server says so, or if its id or its mark has changed", async () => {
  const later = [{ ...MARK, token: 8n }];
  for (const [dialect, script, expected] of [
    ["mysql", { locked: [] }, true],
    ["sqlite", { locked: later }, true],
    ["postgres", { locked: later }, true],
    ["postgres", { locked: [MARK] }, false],
  ]) {
    const { calls, open, play } = stage(dialect);
    const row = open();
    assert.equal(await row.wasRolledBack(), false);
    await Promise.all([row.assertLocked(), play("locked!")]);
    const outcome = observe(row.hasEnded());
    for (const step of Object.entries(script)) await calls.answer(...step);
    await Promise.all([assert.rejects(row.assertLocked(), /has ended/), calls.answer("locked", later)]);
    const [isRolledBack, { token }] = await Promise.all([
      row.wasRolledBack(),
      play(expected ? "rolled-back!" : "rolled-back"),
    ]);
    assert.deepEqual([outcome.value, isRolledBack, token], [expected, expected, 7n]);
  }
});

test("only MySQL with a bound needs a heartbeat", async () => {
  const connection = Object.freeze({ addCommand() {} });
  for (const row of [stage("postgres").open(), stage("mysql", Infinity).open()])
    assert.equal(
      await row.whileHeld(
        () => true,
        () => 1,
        sessionOf(connection),
      ),
      1,
    );
});

test("heartbeats run one at a time while the lock is held, and end before the timeout is restored", async (t) => {
  const clock = replaceSystemClock(t);
  const { calls, open, play } = stage("mysql");
  const work = Promise.withResolvers();
  let isHeld = true;
  const outcome = observe(
    open().whileHeld(
      () => isHeld,
      () => work.promise,
      sessionOf("unknown library"),
      [{}],
    ),
  );
  assert.equal((await play("read-idle-timeout set-idle-timeout")).seconds, 3);
  await clock.advance(2_000);
  await calls.answer("heartbeat", DOWN);
  isHeld = false;
  await clock.advance(1_999);
  await calls.expect();
  isHeld = true;
  await clock.advance(1);
  work.resolve("result");
  await play("heartbeat set-idle-timeout");
  assert.deepEqual([outcome.value, clock.timers], ["result", 0]);
});

test("a flag and a longer idle timeout apply during a stream, but only while the lock is held", async (t) => {
  replaceSystemClock(t);
  for (const [isHeld, error, expected] of [
    [true, DOWN, "set set-idle-timeout stream set-idle-timeout clear later"],
    [false, DOWN, "stream set-idle-timeout clear later"],
    [true, DEADLOCK, "later"],
  ]) {
    const { calls, open, play } = stage("mysql");
    const { connection, sent } = driver();
    const flag = { setStatement: "set", clearStatement: "clear", endStalledStream: calls.method("end") };
    observe(
      open().whileHeld(
        () => isHeld,
        () => connection.query("stream"),
        sessionOf(connection),
        [flag],
      ),
    );
    await play("read-idle-timeout set-idle-timeout");
    await calls.answer("end", error);
    connection.query("later");
    assert.equal(sent.map(({ sql }) => sql).join(" "), expected);
  }
});

test("a closed connection fails a stream once, unless it has ended", async () => {
  for (const [error, hasEnded, expected] of [
    [CLOSED, false, "error,end"],
    [CLOSED, true, "end"],
    [DOWN, false, ""],
  ]) {
    const { connection, sent } = driver();
    await sessionOf(connection).hookStreams(newHooks());
    const [command, events] = [connection.query("stream"), []];
    for (const name of ["error", "end"]) command.on(name, () => events.push(name));
    if (hasEnded) command.emit("end");
    for (const { callback } of sent) callback?.(error);
    await Promise.resolve();
    assert.equal(events.join(), expected);
  }
});

async function kysely() {
  const calls = new ScriptedCalls();
  const connection = {
    executeQuery: ({ sql }) => calls.method(sql)(),
    async *streamQuery() {
      yield await calls.method("row")();
    },
  };
  const executor = { provideConnection: (use) => use(connection), compileQuery: () => ({ sql: "`name`" }) };
  await sessionOf({ getExecutor: () => executor }).hookStreams(newHooks());
  return { calls, read: () => observe(Array.fromAsync(connection.streamQuery())) };
}

test("a silent stream of Kysely fails only if a probe finds its connection closed", async (t) => {
  const clock = replaceSystemClock(t);
  for (const error of [DOWN, CLOSED]) {
    const { calls, read } = await kysely();
    const outcome = read();
    await calls.answer("before", DOWN);
    const [row] = await calls.expect("row");
    await clock.advance(1_000);
    await calls.answer("heartbeat", error);
    await row.answer("row");
    await calls.answer("after", DOWN);
    assert.deepEqual([outcome.error ?? outcome.value, clock.timers], [error === CLOSED ? CLOSED : ["row"], 0]);
  }
});

test("a streaming session is ended after stallMs, and only by the current holder", async (t) => {
  const clock = replaceSystemClock(t);
  for (const [last, isHeld, expected] of [
    [[["5"]], true, ["end-superseded-session"]],
    [[{ id: null }], true, []],
    [[], true, []],
    [[{ id: 5 }], false, []],
  ]) {
    const { calls, statements } = stage("mysql");
    const lock = { isHeld: () => true };
    const outcome = observe(new StreamFlag(statements, "x", lock, MARK).endStalledStream(undefined, 100));
    for (const name of ["streaming-session", "superseded-session"]) await calls.answer(name, [{ id: "5" }]);
    await clock.advance(100);
    lock.isHeld = () => isHeld;
    await calls.answer("superseded-session", last);
    for (const name of expected) assert.match((await calls.answer(name))[0].owners, /^IS_USED_LOCK/);
    assert.equal(outcome.state, "fulfilled");
  }
});

test("a flag belongs to one table, epoch, resource and lock", () => {
  const flagOf = (options, resource, name) => streamFlagOf(sqlFence("mariadb", options), resource, { name, token: 7n });
  const flags = [
    flagOf({}, "x", "x"),
    flagOf({ table: "t" }, "x", "x"),
    flagOf({ epoch: 1 }, "x", "x"),
    flagOf({}, "y", "x"),
    flagOf({}, "x", "y"),
  ];
  assert.equal(new Set(flags.map(({ setStatement }) => setStatement)).size, 5);
  assert.equal(flags[0].clearStatement, flags[0].setStatement.replaceAll("GET_", "RELEASE_").replaceAll(", 0)", ")"));
  assert.equal(streamFlagOf(sqlFence("postgres"), "x", { token: 7n }), undefined);
});

test("a table is one or two plain identifiers, and a statement has no comments or spare parameters", () => {
  for (const table of ["1a", "a b", "a.", "a.1", "a.b.c", "a.b;", ";a"])
    assert.throws(() => sqlFence("sqlite", { table }), /table must/);
  assert.throws(() => sqlFence("sqlite", { placeholders: ":" }), /placeholders must/);
  for (const [style, expected] of [
    ["$1", "x17c"],
    ["?", "x17cx177x1"],
  ]) {
    const [sql, values] = new Statements("mysql", "_a1.B_2", style).run((...args) => args, "enter", {
      name: "x",
      counter: "c",
      ...MARK,
    });
    assert.deepEqual([sql.startsWith("INSERT INTO _a1.B_2 "), values.join("")], [true, expected]);
  }
  assert.doesNotMatch(sqlFence("sqlite").schema, /--|UTF| $|^$/m);
});
