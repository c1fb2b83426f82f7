/** A transaction of the SQLite adapter, and other requests that share its connection. */
import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import knex from "knex";
import KnexSqlite from "knex/lib/dialects/better-sqlite3/index.js";
import { Sequelize } from "sequelize";
import { adapters, fencedTransaction, lockForTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";

const INSERT = "INSERT INTO note VALUES (NULL) RETURNING n";
const fence = sqlFence("sqlite");

function open() {
  const database = new DatabaseSync(":memory:");
  database.exec(`${fence.schema}; CREATE TABLE note (n INTEGER PRIMARY KEY)`);
  return {
    database,
    insert: database.prepare(INSERT),
    count: () => database.prepare("SELECT n FROM note").all().length,
  };
}

/** Resolves once the callback runs. It then waits for `end`, and calls its argument. */
async function begin(t, database) {
  const locks = await connect("memory:");
  t.after(() => locks.close());
  const [begun, resume] = [Promise.withResolvers(), Promise.withResolvers()];
  const adapter = adapters.sqlite(database);
  const call = fencedTransaction(locks, "note", { fence, ...adapter }, async (tx) => {
    begun.resolve(tx);
    return (await resume.promise)(tx);
  });
  const tx = await Promise.race([begun.promise, call]);
  return { tx, adapter, end: (work) => (resume.resolve(work), call) };
}

test("another request's write is refused during a transaction, however it is sent", async (t) => {
  const [{ database, insert, count }, unrelated] = [open(), open()];
  const bound = insert.all.bind(insert);
  const tags = database.createTagStore?.();
  const { adapter, end } = await begin(t, database);
  const writers = [
    () => database.exec(INSERT),
    () => database.exec("COMMIT"),
    () => database.prepare(INSERT).run(),
    () => insert.get(),
  ];
  for (const write of writers) assert.throws(write, { code: "CONFIG", message: /another caller's transaction/ });
  const tagged = tags ? [() => tags.run`INSERT INTO note VALUES (NULL)`] : [];
  for (const write of [bound, () => [...database.prepare(INSERT).iterate()], ...tagged])
    assert.throws(write, /readonly|another caller/);
  unrelated.insert.run();
  assert.deepEqual([count(), unrelated.count()], [0, 1]);

  const queued = adapter.transaction(async () => insert.get());
  await assert.rejects(end(assert.fail));
  await queued;
  insert.get();
  assert.equal(count(), 2);
});

test("the callback writes through tx from any context, and through the database from its own", async (t) => {
  const { database, insert, count } = open();
  const { tx, end } = await begin(t, database);
  tx.exec(INSERT);
  tx.prepare(INSERT).get();
  await end(async () => {
    await setImmediate();
    database.exec(INSERT);
    insert.get();
    // The subqueries open their tables only after the first row.
    const sql = "SELECT n FROM note WHERE n = 1 UNION ALL SELECT token FROM holdfast_fence";
    for (const _ of database.prepare(sql).iterate()) insert.get();
  });
  assert.equal(count(), 6);
});

test("the callback cannot write after another request's prepared ROLLBACK", async (t) => {
  const { database, count } = open();
  const { tx, end } = await begin(t, database);
  tx.exec(INSERT);
  database.prepare("ROLLBACK").run();
  await assert.rejects(
    end(() => tx.exec(INSERT)),
    { code: "CONFIG" },
  );
  assert.equal(count(), 0);
});

test("a failed BEGIN leaves the connection writable, and the application's transaction open", async () => {
  const { database, insert, count } = open();
  database.exec("BEGIN");
  await assert.rejects(adapters.sqlite(database).transaction(assert.fail), /within a transaction/);
  insert.get();
  database.exec("COMMIT");
  assert.equal(count(), 1);
});

test("an ORM that shares one connection among all requests is refused", () => {
  const sequelize = (...settings) => adapters.sequelize(new Sequelize(...settings));
  const dialectModule = {};
  assert.throws(() => sequelize("sqlite::memory:", { dialectModule }), /single connection/);
  assert.throws(() => sequelize({ dialect: "sqlite", dialectModule }), /single connection/);
  sequelize({ dialect: "sqlite", storage: "app.db", dialectModule });
  const prisma = (adapterName) => adapters.prisma({ $disconnect() {}, _engineConfig: { adapter: { adapterName } } });
  assert.throws(() => prisma("@prisma/adapter-better-sqlite3"), /single connection/);
  prisma("@prisma/adapter-libsql");
});

test("a transaction-scoped lock requires a transaction and valid names", async () => {
  const { database } = open();
  const { transaction, query } = adapters.sqlite(database);
  const lock = (tx, names) => lockForTransaction(fence, (text, values) => query(tx, text, values), names);
  await assert.rejects(lock(database, "a"), { code: "CONFIG", message: /requires an open transaction/ });
  await transaction(async (tx) => {
    await lock(tx, ["b", "a"]);
    for (const names of [[], ["a", ""], [["a"]]]) await assert.rejects(lock(tx, names), { code: "CONFIG" });
  });
});

test("Knex sends no statement after SQLite has rolled back", async (t) => {
  const { database, count } = open();
  if (database.isTransaction === undefined) return t.skip("node:sqlite reports transactions from Node.js 22.16");
  // The interface of better-sqlite3, which would have to be compiled.
  class Client extends KnexSqlite {
    _driver() {}
    acquireRawConnection = async () => ({
      get inTransaction() {
        return database.isTransaction;
      },
      prepare: (sql) => ({ reader: true, all: (values) => database.prepare(sql).all(...values) }),
      close() {},
    });
  }
  const db = knex({ client: Client, connection: { filename: "app.db" }, useNullAsDefault: true });
  const locks = await connect("memory:");
  t.after(() => Promise.all([locks.close(), db.destroy()]));
  const conflict = (tx) => tx.raw("INSERT OR ROLLBACK INTO note VALUES (1), (1)");
  const callbacks = {
    sequential: (tx) => conflict(tx).catch(() => tx.raw(INSERT)),
    concurrent: (tx) => Promise.all([conflict(tx), tx.raw(INSERT)]),
    streamed: (tx) => conflict(tx).catch(() => tx.raw(INSERT).stream().toArray()),
  };
  for (const [name, callback] of Object.entries(callbacks)) {
    const error = await fencedTransaction(locks, "a", { fence, ...adapters.knex(db) }, callback).catch((each) => each);
    assert.match(error.message, /UNIQUE constraint/, name);
    assert.deepEqual([count(), error.mayHaveCommitted], [0, undefined], name);
  }
});
