/** The end of `tx` on SQLite, where it is a view of a connection that stays open. */
import assert from "node:assert/strict";
import { DatabaseSync, StatementSync } from "node:sqlite";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { adapters, fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";

const INSERT = "INSERT INTO note VALUES (NULL) RETURNING n";

async function setUp(t) {
  const locks = await connect("memory:");
  t.after(() => locks.close());
  const database = new DatabaseSync(":memory:");
  const options = { fence: sqlFence("sqlite"), ...adapters.sqlite(database) };
  database.exec(`${options.fence.schema}; CREATE TABLE note (n INTEGER PRIMARY KEY)`);
  const fenced = (work, changes?, name = "note") => fencedTransaction(locks, name, { ...options, ...changes }, work);
  const count = () => database.prepare("SELECT n FROM note").all().length;
  return { database, fenced, "the adapter": options.transaction, fencedTransaction: fenced, count };
}

for (const name of ["fencedTransaction", "the adapter"]) {
  test(`${name}: a late statement is refused with the cause`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    for (const cause of [undefined, new Error("down")]) {
      let writers;
      await form((tx) => {
        const [{ exec }, statement, rows] = [tx, tx.prepare(INSERT), tx.prepare(INSERT).iterate()];
        assert.ok(tx instanceof DatabaseSync && statement instanceof StatementSync);
        writers = [() => exec(INSERT), () => tx.prepare(INSERT), () => statement.all(), () => [...rows]];
        if (cause) throw cause;
      }).catch((error) => assert.equal(error, cause));
      const expected = cause ? { message: /callback has failed/, cause } : { message: /callback has returned/ };
      for (const write of writers) assert.throws(write, { code: "CONFIG", ...expected });
    }
    assert.equal(count(), 0);
  });

  test(`${name}: a cached statement serves the next transaction, but not a branch of the last one`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    const next = Promise.withResolvers();
    const { statement, late } = await form((tx) => {
      const prepared = tx.prepare(INSERT);
      return { statement: prepared, late: next.promise.then(() => prepared.all()) };
    });
    await form(async () => {
      next.resolve();
      await assert.rejects(late, /transaction has ended/);
      statement.all();
    });
    assert.equal(count(), 1);
  });

  test(`${name}: nothing is stored after SQLite has rolled back`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    const statements = ["INSERT OR ROLLBACK INTO note VALUES (1), (1)", INSERT];
    const error = await form((tx) => Promise.allSettled(statements.map(async (text) => tx.exec(text)))).catch(
      (each) => each,
    );
    assert.deepEqual([error.code, error.mayHaveCommitted, count()], ["ERR_SQLITE_ERROR", undefined, 0]);
  });

  test(`${name}: a method that the callback has wrapped does not reach the connection's next user`, async (t) => {
    const { [name]: form, database, count } = await setUp(t);
    await form((tx) => {
      const { exec } = tx;
      tx.exec = (text) => exec(`${text}; ${text}`);
      tx.exec(INSERT);
    });
    database.exec(INSERT);
    assert.equal(count(), 3);
  });
}

test("a fenced transaction cannot join the transaction of an adapter", async (t) => {
  const { "the adapter": transaction, fenced, count } = await setUp(t);
  await transaction(async (outer) => {
    await assert.rejects(fenced(assert.fail, { transaction: (body) => body(outer) }), /inside another transaction/);
    outer.exec(INSERT);
  });
  assert.equal(count(), 1);
});

test("the transaction object of an unknown library reaches the callback unchanged, and SQLite reports its commit", async (t) => {
  const { database, fenced } = await setUp(t);
  const unknown = { run: (sql, values) => database.prepare(sql).all(...values) };
  const library = { transaction: (body) => body(unknown), query: (tx, sql, values) => tx.run(sql, values) };
  assert.equal(await fenced((tx) => tx, library), unknown);
  await assert.rejects(
    fenced((tx) => tx.run("COMMIT", []), library),
    { mayHaveCommitted: true },
  );
});

test("a transaction that a callback starts is refused, whether or not the callback awaits it", async (t) => {
  const { "the adapter": transaction, fenced, count } = await setUp(t);
  const insert = async (tx) => tx.exec(INSERT);
  await assert.rejects(
    transaction(async () => await transaction(insert)),
    /cannot be nested/,
  );
  await assert.rejects(
    transaction(async () => await fenced(insert)),
    /cannot be nested/,
  );
  const { later } = await transaction(async () => ({ later: assert.rejects(transaction(insert), /cannot be nested/) }));
  await later;
  assert.equal(count(), 0);
});

for (const name of ["fencedTransaction", "the adapter"]) {
  const CONFLICT = "INSERT OR ROLLBACK INTO note VALUES (9), (9)";
  const written = (tx) => tx.prepare("INSERT INTO note VALUES (1), (2) RETURNING n").iterate();

  test(`${name}: SQLite's rollback is noticed while a writing statement is being read`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    const error = await form((tx) => {
      assert.throws(() => {
        for (const _ of written(tx)) tx.exec(CONFLICT);
      });
      tx.exec(INSERT);
    }).catch((each) => each);
    assert.deepEqual([error?.code, error?.mayHaveCommitted, count()], ["ERR_SQLITE_ERROR", undefined, 0]);
  });

  test(`${name}: a writing statement that is left unread keeps no transaction from committing`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    const refused = form((tx) => {
      for (const _ of written(tx)) assert.throws(() => tx.exec(CONFLICT));
    });
    await assert.rejects(refused, { code: "ERR_SQLITE_ERROR" });
    await form((tx) => void written(tx).next());
    assert.equal(count(), 2);
  });

  test(`${name}: an iterator that outlives its callback throws, and does not end as if it were empty`, async (t) => {
    const { [name]: form } = await setUp(t);
    const rows = await form((tx) => tx.prepare("VALUES (1), (2)").iterate());
    assert.throws(() => rows.toArray(), { code: "CONFIG" });
    await assert.rejects(
      form(() => rows.next()),
      { code: "CONFIG" },
    );
  });

  test(`${name}: leaving an earlier callback's loop does not restart a cached statement`, async (t) => {
    const { [name]: form, count } = await setUp(t);
    const statement = await form((tx) => tx.prepare("INSERT INTO note VALUES (NULL), (NULL) RETURNING n"));
    const earlier = await form(() => statement.iterate());
    await form(() => {
      const rows = statement.iterate();
      rows.next();
      earlier.return();
      rows.toArray();
    });
    assert.equal(count(), 2);
  });
}

test("a callback that its transaction has abandoned does not restart a cached statement when it ends", async (t) => {
  const { database, fenced, count } = await setUp(t);
  const [prepared, resumed] = [Promise.withResolvers(), Promise.withResolvers()];
  async function transaction(body) {
    database.exec("BEGIN");
    body(database).catch(() => {});
    await prepared.promise;
    database.exec("ROLLBACK");
  }
  async function abandoned(tx) {
    const statement = tx.prepare("INSERT INTO note VALUES (NULL), (NULL) RETURNING n");
    statement.iterate();
    prepared.resolve(statement);
    await resumed.promise;
  }
  // Its name stays reserved while it runs.
  await assert.rejects(fenced(abandoned, { transaction }, "other"), { code: "CONFIG" });
  await fenced(async () => {
    for (const _ of (await prepared.promise).iterate()) {
      resumed.resolve();
      await setImmediate();
    }
  });
  assert.equal(count(), 2);
});
