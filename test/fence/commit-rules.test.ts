/** The order of a fenced transaction's steps, and which failures may have been committed. No database is involved. */
import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { prismaLimits } from "../../src/fence/libraries/prisma/adapter.ts";
import { adapters, fencedTransaction, lockForTransaction, sqlFence } from "../../src/fence/index.ts";
import { LIBRARIES } from "../../src/fence/libraries/index.ts";
import { adapterTraits } from "../../src/fence/transaction/own-transaction.ts";
import { requestAll } from "../../src/fence/transaction/set.ts";
import { LockLostError } from "../../src/runtime/errors.ts";
import { replaceSystemClock } from "./system-clock.ts";

const failing = (fields) => () => Promise.reject(Object.assign(new Error("failed"), fields));
/** It passes for a SQLite database. */
const GUARDED = { exec() {}, loadExtension() {} };
const CONFLICT = failing({ code: "40001" });

/** Runs a transaction on "x" whose parts log their steps. */
async function transact({
  row,
  name = "x",
  resource,
  tx = GUARDED,
  callback,
  commit,
  isHookless,
  wrap = (body) => body,
} = {}) {
  const log = [];
  const step = (what) => (_, key) => void log.push(typeof key === "string" ? `${what}:${key}` : what);
  const lock = { name, assertHeld: step("held") };
  const opened = {
    whileHeld: (_, work) => work(),
    assertLocked: step("locked"),
    hasEnded: async () => false,
    wasRolledBack: async () => false,
    run() {},
    ...row,
  };
  async function transaction(body) {
    await wrap(body)(tx);
    log.push("commit");
    await commit?.();
  }
  adapterTraits.set(transaction, { client: transaction, isHookless });
  const parts = {
    enter: step("enter"),
    [Symbol.for("holdfast.openFenceRow")]: () => opened,
    [Symbol.for("holdfast.streamFlag")]() {},
  };
  const options = { fence: parts, transaction, query() {}, resource };
  const locks = { request: (_name, _options, run) => run(lock) };
  const error = await fencedTransaction(locks, "x", options, callback ?? step("callback")).catch((reason) => reason);
  return { steps: log.join(" "), error };
}

test("the lock and the row are checked on both sides of the callback, and a renamed lock enters under its real name", async () => {
  const plain = "locked held callback held locked held commit";
  for (const [parts, expected] of [
    [{}, `enter:x ${plain}`],
    [{ name: "p/x" }, `enter:p/x ${plain}`],
    [{ name: "p/x", resource: "r" }, `enter:r ${plain}`],
    [{ name: null }, `enter:x ${plain}`],
  ]) {
    assert.deepEqual(await transact(parts), { steps: expected, error: undefined });
  }
});

test("a failure is reported as possibly committed unless the rollback is certain", async () => {
  const [confirmed, unconfirmed] = [true, false].map((result) => ({ wasRolledBack: async () => result }));
  const ended = { hasEnded: async () => true };
  const trigger = failing({ cause: { severity: "ERROR" } });
  const cases = [
    [false, { callback: failing() }],
    [true, { callback: failing(), row: ended }],
    [true, { callback: failing(), tx: { ...GUARDED, inTransaction: false } }],
    [false, { callback: failing(), row: { hasEnded: failing() } }],
    [true, { callback: failing(), row: { hasEnded: failing({ message: "already committed" }) } }],
    [true, { callback: CONFLICT, row: ended }],
    [true, { callback: failing(), wrap: (body) => () => body().catch(failing({ message: "already committed" })) }],
    [false, { callback: failing(), wrap: (body) => () => body().catch(failing()) }],
    [false, { wrap: () => failing() }],
    [true, { commit: failing({ severity: "FATAL" }), row: confirmed }],
    [false, { commit: trigger, row: confirmed }],
    [true, { commit: trigger, row: unconfirmed, isHookless: true }],
    [false, { commit: CONFLICT, row: unconfirmed, isHookless: true }],
    [true, { commit: CONFLICT, row: unconfirmed }],
    [true, { commit: CONFLICT, row: { wasRolledBack: failing() } }],
    [false, { commit: failing({ code: "40001", message: "COMMIT refused" }), row: confirmed }],
  ];
  for (const [index, [expected, parts]] of cases.entries()) {
    const { steps, error } = await transact(parts);
    assert.deepEqual([error.name, error.mayHaveCommitted === true], ["Error", expected], `case ${index}`);
    assert.doesNotMatch(steps, /commit.*commit/);
  }
});

test("a body that was not awaited may have been committed, and one that was never called has not", async () => {
  for (const isCalled of [true, false]) {
    const { error } = await transact({
      callback: () => new Promise(() => {}),
      wrap: (body) => () => void (isCalled && body()),
    });
    assert.deepEqual([error.code, error.mayHaveCommitted === true], ["CONFIG", isCalled]);
  }
});

test("each missing argument is named before any lock is requested", async () => {
  const valid = { fence: sqlFence("sqlite"), transaction() {}, query() {} };
  for (const name of Object.keys(valid))
    await assert.rejects(
      fencedTransaction({}, "x", { ...valid, [name]: undefined }, String),
      new RegExp(`${name} must`),
    );
  await assert.rejects(fencedTransaction({}, "x", undefined, String), /fence must/);
  await assert.rejects(fencedTransaction({}, "x", valid), /requires a callback/);
  await assert.rejects(fencedTransaction({}, "x", { ...valid, resource: "" }, String), /resource name/);
  await assert.rejects(fencedTransaction({}, "x", { ...valid, mode: "shared" }, String), /mode/);
  await assert.rejects(
    fencedTransaction({ assertHeld() {}, locks: [] }, { ...valid, resource: "r" }, String),
    /single lock/,
  );
  await assert.rejects(lockForTransaction(sqlFence("sqlite"), undefined, "x"), /query must/);
  await assert.rejects(lockForTransaction(undefined, String, "x"), /fence must/);
  await assert.rejects(lockForTransaction(sqlFence("sqlite"), String, 1), /resource name/);
  assert.throws(() => sqlFence("other"), /postgres, mysql/);
  assert.throws(() => adapters.sqlite(), /requires a SQLite/);
  assert.throws(() => adapters.drizzle({ execute() {} }), /requires the sql tag/);
  assert.throws(() => adapters.kysely({ executeQuery() {} }), /requires the dialect's pool/);
  assert.throws(() => adapters.kysely({}, { pool: undefined }), /requires a Kysely/);
  for (const name of ["pg", "mysql2", "prisma"]) assert.throws(() => adapters[name](), /adapter requires/);
});

test("a savepoint or a reused transaction is refused before the fence, or else reported afterwards", async () => {
  const open = { isCompleted: () => false };
  for (const tx of [{ nestedIndex: 1 }, open]) {
    const { steps, error } = await transact({ tx });
    assert.deepEqual([steps, error.code, error.mayHaveCommitted], ["", "CONFIG", undefined]);
  }
  const { error } = await transact({ tx: open, wrap: (body) => (tx) => Promise.resolve(tx).then(body) });
  assert.deepEqual([error.code, error.mayHaveCommitted], ["CONFIG", true]);
});

test("names that are requested one by one share waitMs, and a set's loss replaces the callback's error", async (t) => {
  const clock = replaceSystemClock(t);
  const waits = [];
  async function request(name, { waitMs }, run) {
    waits.push(waitMs);
    await clock.advance(300);
    return await run({ name });
  }
  for (const waitMs of [500, undefined])
    assert.equal(await requestAll({ request }, ["a", "b", "c"], { waitMs }, ({ mode }) => mode), "exclusive");
  assert.deepEqual(waits, [500, 200, 0, undefined, undefined, undefined]);
  for (const reason of [new LockLostError("a", "stolen"), new Error("released")]) {
    const set = { assertHeld: () => assert.fail(reason), release() {} };
    const error = await requestAll({ acquireAll: () => set }, ["a"], {}, failing()).catch((thrown) => thrown);
    assert.deepEqual([error === reason, (error.cause ?? error).message], [reason instanceof LockLostError, "failed"]);
  }
});

test("each pool and client of pg gets one error listener, and other emitters none", async () => {
  const emitter = (fields) => Object.assign(new EventEmitter(), fields);
  for (const adapt of [
    (pool) => adapters.pg(pool),
    (pool) => adapters.kysely({ executeQuery() {} }, { pool }),
    ($client) => adapters.drizzle({ execute() {}, $client }, String),
    (tx) => transact({ tx }),
    (client) => transact({ tx: { session: { client } } }),
  ]) {
    const [pool, client, other] = [{ totalCount: 0 }, { processID: 1 }, {}].map(emitter);
    await adapt(pool);
    for (const each of [client, client, other]) pool.emit("acquire", each);
    assert.deepEqual(
      [pool, client, other].map((each) => each.listenerCount("error")),
      [1, 1, 0],
    );
    assert.deepEqual(client.eventNames(), ["error"]);
  }
});

test("an isolation level reaches the server only if it is one of the four", async () => {
  const sent = [];
  const connect = async () => ({ query: (sql) => sent.push(sql), release() {} });
  const pool = { totalCount: 0, pool: {}, connect, getConnection: connect };
  for (const [name, expected] of Object.entries({
    pg: "BEGIN ISOLATION LEVEL SERIALIZABLE,COMMIT",
    mysql2: "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE,BEGIN,COMMIT",
  })) {
    const { transaction } = adapters[name](pool, { isolationLevel: "Serializable" });
    await transaction(() => {});
    assert.deepEqual([sent.splice(0).join(), adapterTraits.get(transaction).isHookless], [expected, true]);
    for (const isolationLevel of ["serializable; --", 1])
      assert.throws(() => adapters[name](pool, { isolationLevel }), /committed, read/);
  }
  const builder = (...levels) => ({ setIsolationLevel: builder, execute: (body) => body(levels) });
  for (const isolationLevel of [undefined, "snapshot"]) {
    const { transaction } = adapters.kysely(
      { executeQuery() {}, transaction: builder },
      { pool: undefined, isolationLevel },
    );
    assert.deepEqual(await transaction((levels) => levels), isolationLevel ? [isolationLevel] : []);
  }
});

test("a Prisma client's own limits apply, and only Prisma's defaults are raised", () => {
  for (const [transactionOptions, maxWait, timeout] of [
    [undefined, 60_000, 120_000],
    [{ maxWait: 2_000, timeout: 5_000 }, 60_000, 120_000],
    [{ maxWait: 1_000, timeout: 120_001 }, 1_000, 120_001],
    [{ maxWait: 2_000, timeout: 9_000 }, 60_000, 9_000],
  ])
    assert.deepEqual(prismaLimits({ _engineConfig: { transactionOptions } }), { maxWait, timeout });
});

test("Prisma 6 is refused on PostgreSQL if it could wait forever for a lost connection", () => {
  const adapt = (_clientVersion, config) =>
    adapters.prisma({
      $disconnect() {},
      _clientVersion,
      _engine: { name: "ClientEngine" },
      _engineConfig: { adapter: { provider: "postgres", config } },
    });
  assert.throws(() => adapt("6.19.3", {}), /Upgrade to Prisma 7/);
  adapt("6.19.3", { connectionTimeoutMillis: 1 });
  adapt("7.0.0", {});
});

test("Prisma 8 and Sequelize receive statements in their own forms", async () => {
  const sql = (strings, ...values) => ({
    returnsRow: (columns) => ({ build: () => [strings.join("_"), values, columns] }),
  });
  const tx = { raw: { sql }, query: (plan) => plan };
  const { transaction, query } = adapters.prisma({ contract: { target: "postgres" }, transaction: (body) => body(tx) });
  assert.deepEqual(await transaction((given) => query(given, "a ? ?", ["x", "y"])), [
    "a _ _",
    ["x", "y"],
    { epoch: "pg/text@1", token: "pg/text@1" },
  ]);
  assert.equal(adapters.sequelize({ getQueryInterface() {}, query: String }).query(tx, "a ? ?"), "a $1 $2");
});

test("only a transaction of postgres.js runs returned queries, and only version 3 is confined", async () => {
  const members = { unsafe() {}, savepoint: (...args) => args.slice(0, -1) };
  const callable = (fields) => Object.assign((value) => value, fields);
  for (const [tx, runsQueries, isConfined] of [
    [callable(members), true, true],
    [callable({ ...members, begin() {} }), true, false],
    [callable({ unsafe() {} }), false, false],
    [callable({ savepoint() {} }), false, false],
    [members, false, false],
  ]) {
    assert.deepEqual([LIBRARIES.runResult(tx, []) instanceof Promise, LIBRARIES.runResult(tx, 1)], [runsQueries, 1]);
    await LIBRARIES.confine((body) => body(tx))(async (given) => {
      assert.equal(given !== tx, isConfined);
      if (isConfined)
        assert.deepEqual(
          [given({}), given(), await given.savepoint("name", String), await given.savepoint`${1}`],
          [{}, undefined, ["name"], []],
        );
    });
  }
});

test("an ambient transaction of an adapter's library is refused before the lock, unless the call is independent", async () => {
  const db = { manager: { queryRunner: { isTransactionActive: true } }, getQueryInterface() {}, transaction() {} };
  const locks = { request: async () => "requested" };
  for (const name of ["typeorm", "sequelize"]) {
    const options = { fence: sqlFence("postgres"), ...adapters[name](db) };
    await assert.rejects(fencedTransaction(locks, "x", options, String), /inside another transaction/);
    assert.equal(await fencedTransaction(locks, "x", { ...options, independent: true }, String), "requested");
    await assert.rejects(fencedTransaction(locks, "x", { ...options, independent: "no" }, String), TypeError);
  }
});

test("a trace names the caller's lock", async (t) => {
  const events = [];
  const listener = ({ name, resource, engine }) => events.push([name, resource, engine]);
  subscribe("tracing:holdfast:transaction:start", listener);
  t.after(() => unsubscribe("tracing:holdfast:transaction:start", listener));
  await transact({ name: "p/x" });
  assert.deepEqual(events, [["x", "p/x", "unknown"]]);
});
