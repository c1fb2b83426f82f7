/** What the fence concludes from each library's objects and errors. Several of these libraries run only in long tests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { adapters } from "../../src/fence/index.ts";
import { rangesAbove, rangesContaining } from "../../src/fence/sql/stream-flag.ts";
import { hookStreams } from "../../src/fence/transaction/mysql/streams.ts";
import { LIBRARIES } from "../../src/fence/libraries/index.ts";
import { withCommitNotice } from "../../src/fence/transaction/scope/outcome.ts";
import { observe, ScriptedCalls } from "../core/scripted-calls.ts";

function assertSplits(predicate, accepted, rejected) {
  for (const value of [...accepted, ...rejected])
    assert.equal(predicate(value), accepted.includes(value), inspect(value));
}

test("only an error that proves a rollback counts as one", () => {
  const codes = (list) => list.split(" ").map((code) => ({ code }));
  const messages = (...list) => list.map((message) => ({ message }));
  const nested = (depth) =>
    depth === 0 ? { original: { sqlState: "40001", code: "ER" } } : { cause: nested(depth - 1) };
  const conflicts = [
    ...codes("40001 40P01 P2034"),
    { originalCode: "40001" },
    nested(3),
    ...messages("Deadlock found", "TransactionWriteConflict"),
  ];
  const violations = [
    ...codes("0A000 23505 2D000 38000 3B001 42501 55000 P0001 P2002"),
    ...messages("database is locked", "constraint failed"),
  ];
  const unknown = [
    undefined,
    nested(4),
    ...codes("40003 08006 57P01 X40001 40001X X23505 23505X ECONNRESET"),
    ...messages("no TransactionWriteConflict", "TransactionWriteConflict?", "database is locked?"),
  ];
  const { errors } = LIBRARIES;
  assertSplits((error) => errors.isConflict(error), conflicts, [...violations, ...unknown]);
  assertSplits((error) => errors.isRefusal(error), [...conflicts, ...violations], unknown);
  assertSplits((error) => errors.isAfterCommit(error), messages("COMMIT; - reset", "already committed"), [
    null,
    ...messages("before COMMIT"),
  ]);
});

test("any thrown value receives the notice of a possible commit, once", () => {
  for (const thrown of [new Error("a.b."), Object.freeze(new Error("a.b")), "a.b", { message: "a.b" }]) {
    const marked = withCommitNotice(withCommitNotice(thrown));
    assert.match(marked.message, /a\.b\. The transaction may have been committed[^.]*\.$/);
    assert.deepEqual([marked.mayHaveCommitted, marked.cause], [true, Object.isExtensible(thrown) ? undefined : thrown]);
    assert.ok(marked.stack?.includes(marked.message) ?? true);
    assert.doesNotThrow(() => (marked.message = "changed"));
  }
});

test("an open transaction and a savepoint are recognized", () => {
  const [isOpen, isSavepoint, hasAmbientTransaction] = ["isOpen", "isSavepoint", "hasAmbientTransaction"].map(
    (predicate) => (value) => LIBRARIES.test(predicate, value),
  );
  const open = [
    { isCompleted: () => false },
    { sequelize: {} },
    { sequelize: {}, finished: "commit", parent: { sequelize: {} } },
    { queryRunner: { isTransactionActive: true, transactionDepth: 1 } },
  ];
  const ended = { sequelize: {}, finished: "commit" };
  assertSplits(isOpen, open, [undefined, { isCompleted: () => true }, ended, { sequelize: {}, parent: ended }]);
  assertSplits(
    isSavepoint,
    [{ parentTransaction: {} }, open[2], { nestedIndex: 1 }, { queryRunner: { transactionDepth: 2 } }],
    [undefined, open[0], open[1], open[3], { nestedIndex: 0 }, { parent: {} }],
  );
  const constructor = { _cls: new Map() };
  const sequelize = { constructor };
  constructor["_cls"].set("transaction", { sequelize });
  assertSplits(hasAmbientTransaction, [{ manager: open[3] }, sequelize], [{}, Object.create(null), { constructor }]);
});

test("each adapter passes on its options and values, and refuses a transaction", async () => {
  const options = { isolationLevel: "serializable" };
  const echo = (...args) => args;
  const tx = {
    unsafe: echo,
    raw: echo,
    query: echo,
    $queryRawUnsafe: echo,
    execute: ([strings, ...values]) => [[...strings.raw], values],
  };
  const text = "$2 $1 $2";
  const RAW = { type: "RAW", nest: false, plain: false };
  for (const [name, member, args, begun, sent] of [
    ["postgres", "options", [], [""], [text, ["a", "b"]]],
    ["knex", "raw", [options], [options], ["? ? ?", ["b", "a", "b"]]],
    [
      "drizzle",
      "execute",
      [echo, options],
      [options],
      [
        ["", " ", " ", ""],
        ["b", "a", "b"],
      ],
    ],
    ["typeorm", "manager", [], [], [text, ["a", "b"]]],
    ["typeorm", "manager", ["SERIALIZABLE"], ["SERIALIZABLE"], [text, ["a", "b"]]],
    ["sequelize", "getQueryInterface", [options], [options], [text, { bind: ["a", "b"], transaction: tx, ...RAW }]],
    ["prisma", "$disconnect", [{ timeout: 5 }], [{ maxWait: 60_000, timeout: 5 }], [text, "a", "b"]],
  ] as const) {
    function begin(...given) {
      assert.deepEqual(
        given.filter((each) => typeof each !== "function"),
        begun,
      );
      return given.find((each) => typeof each === "function")(tx);
    }
    const db = { [member]: {}, begin, transaction: begin, $transaction: begin, query: echo };
    const { transaction, query } = adapters[name](db, ...args);
    assert.deepEqual(await transaction(async (given) => query(given, text, ["a", "b"])), sent);
    assert.throws(() => adapters[name]({}, ...args), /requires [^;]+$/);
    for (const sign of ["isTransaction", "savepoint", "nestedIndex"])
      assert.throws(() => adapters[name]({ ...db, [sign]: true }, ...args), /received a transaction/);
  }
  for (const $client of [{ processID: 1 }, { beginTransaction: 1 }])
    assert.throws(() => adapters.drizzle({ execute: echo, $client }, echo), /Drizzle.*single connection/);
  assert.throws(() => adapters.typeorm({ manager: {}, options: { type: "sqljs" } }), /TypeORM.*single connection/);
});

test("a MySQL stream is surrounded by its hooks only during the transaction", async () => {
  for (const transactionOf of [
    (connection) => connection,
    (connection) => ({ connection, session: {} }),
    (connection) => ({ session: { client: { connection } } }),
    (connection) => ({ queryRunner: { databaseConnection: connection } }),
    (connection) => ({ client: { transacting: true, acquireConnection: async () => connection } }),
  ]) {
    const log = [];
    const send = (sql) => (log.push(sql), { stream() {}, once() {} });
    const connection = { addCommand() {}, query: send, execute: send };
    const hook = async () =>
      hookStreams(await LIBRARIES.mysqlConnectionOf(transactionOf(connection)), {
        before: () => ["before"],
        after: () => ["after"],
      });
    const [unhookEarlier, unhook] = [await hook(), await hook()];
    unhookEarlier();
    connection.query("buffered", () => {});
    connection.execute("stream");
    unhook();
    connection.query("later");
    assert.deepEqual(log, ["buffered", "before", "stream", "after", "later"]);
  }
});

test("only a higher token finds the flag of a MySQL stream", () => {
  const tokens = [0n, 2n ** 51n - 8n, 2n ** 63n - 17n].flatMap((first) =>
    Array.from({ length: 17 }, (_, n) => first + BigInt(n)),
  );
  for (const holder of tokens) {
    const flag = new Set(rangesAbove(holder));
    const finders = tokens.filter((token) => rangesContaining(token).some((range) => flag.has(range)));
    assert.deepEqual(finders, tokens.slice(tokens.indexOf(holder) + 1));
  }
});

/** A transaction of postgres.js 3, which sends a query through its `handler`. */
function version3(send) {
  function create(text) {
    const { promise, resolve, reject } = Promise.withResolvers();
    const query = Object.assign(promise, { reject, handler: () => void send(text).then(resolve) });
    queueMicrotask(() => query.handler(query));
    return query;
  }
  return Object.assign(create, { unsafe: create, file: create, savepoint: (...args) => args.at(-1)(version3(send)) });
}

test("postgres.js 3 sends nothing after its session has ended, because it would reconnect outside the transaction", async () => {
  for (const wrap of [(sql) => sql, (client) => ({ session: { client } })]) {
    for (const statement of [
      (sql) => sql("x"),
      (sql) => sql.unsafe("x"),
      (sql) => sql.file("x"),
      (sql) => sql.savepoint`x`,
      (sql) => sql.savepoint("name", (inner) => [inner("x")]),
    ]) {
      const calls = new ScriptedCalls();
      const session = Promise.withResolvers();
      let commit;
      function begin(body) {
        commit = observe(body(wrap(version3(calls.method("send")))));
        return session.promise;
      }
      const outcome = observe(LIBRARIES.confine(begin)(calls.method("body")));
      const [body] = await calls.expect("body");
      const sql = body.args[0].session?.client ?? body.args[0];
      const early = observe(statement(sql));
      await calls.answer("send", "rows");
      const savepoint = observe(sql.savepoint(calls.method("inner")));
      await calls.expect("inner");
      session.reject("ended");
      await body.answer();
      const late = observe(statement(sql));
      await calls.expect();
      assert.deepEqual([String(early.value), commit.state], ["rows", "pending"]);
      for (const { error } of [outcome, savepoint, late]) assert.equal(error, "ended");
    }
  }
});
