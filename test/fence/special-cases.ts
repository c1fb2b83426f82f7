/** Callbacks that the property's steps do not generate. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { createPool } from "mysql2/promise";
import { sql } from "drizzle-orm";
import { eventually, within } from "../../engine-kit/expect.ts";
import { adapters, fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";
import { handwritten } from "./atomicity/subjects.ts";
import { driver, rowsOf } from "./drivers.ts";
import { LIBRARIES } from "./libraries.ts";

let tables = 0;

async function setUp(t, url, dialect, open) {
  const [subject, admin, locks] = [await open(url, dialect), await driver(url, dialect), await connect("memory:")];
  t.after(() => Promise.all([subject.close(), admin.close(), locks.close()]));
  const { transaction, query } = subject;
  const table = `special_${tables++}`;
  await admin.pool.query(`CREATE TABLE ${table} (n INT PRIMARY KEY)`);
  const fenced = (work) => fencedTransaction(locks, table, { fence: sqlFence(dialect), transaction, query }, work);
  async function take() {
    const rows = rowsOf(await admin.pool.query(`SELECT n FROM ${table} ORDER BY n`));
    await admin.pool.query(`DELETE FROM ${table}`);
    return rows.map(({ n }) => n);
  }
  const insert = (tx, n) => query(tx, `INSERT INTO ${table} VALUES (${n})`, []);
  return { ...subject, admin: admin.pool, table, forms: [fenced, transaction], insert, take };
}

const typeorm = (url, dialect) => LIBRARIES[dialect].TypeORM(url, dialect);
const drizzle = (url, dialect) => LIBRARIES[dialect].Drizzle(url, dialect);
const knex = (url, dialect) => LIBRARIES[dialect].Knex(url, dialect);
const sequelize = (url, dialect) => LIBRARIES[dialect].Sequelize(url, dialect);

function mysql2(uri) {
  const pool = createPool({ uri, connectionLimit: 1, multipleStatements: true });
  return { ...adapters.mysql2(pool), pool, close: () => pool.end() };
}

function oneAtATime(url, dialect) {
  const subject = handwritten(url, dialect);
  let isBusy = false;
  async function query(tx, text, values) {
    if (isBusy) throw new Error("another statement is running");
    isBusy = true;
    return await subject.query(tx, text, values).finally(() => (isBusy = false));
  }
  return { ...subject, query };
}

/** Later statements overtake a rollback to a savepoint. */
function reordering(url, dialect) {
  const subject = handwritten(url, dialect);
  async function query(tx, text, values) {
    if (text.includes("ROLLBACK TO")) await sleep(5);
    return await subject.query(tx, text, values);
  }
  return { ...subject, query };
}

/** Refuses the first rollback to a savepoint, as if another statement were running. */
function refusingOneCheck(url, dialect) {
  const subject = handwritten(url, dialect);
  let checks = 0;
  async function query(tx, text, values) {
    if (text.includes("ROLLBACK TO") && checks++ === 0) throw new Error("another statement is running");
    return await subject.query(tx, text, values);
  }
  return { ...subject, query };
}

/** `open` opens postgres.js. */
export function cursorCases(url, open) {
  test("postgres.js: a lost lock closes a cursor whose reader hangs", async (t) => {
    const { forms, table, insert, take } = await setUp(t, url, "postgres", open);
    const locks = await connect("memory:");
    t.after(() => locks.close());
    const hang = () => locks.request(table, { steal: true }, () => {}).then(() => new Promise(() => {}));
    const iterate = async (query) => {
      for await (const _ of query.cursor(2)) await hang();
    };
    for (const read of [iterate, (query) => query.cursor(2, hang)]) {
      for (const rows of [1, 2, 9]) {
        const call = forms[0]((tx) => insert(tx, 1).then(() => read(tx.unsafe(`SELECT generate_series(1, ${rows})`))));
        await assert.rejects(within(20_000, "the call", call), { code: "LOCK_LOST" });
      }
    }
    const failing = forms[0](async (tx) => {
      for await (const _ of tx`SELECT generate_series(1, 9)`.cursor(2)) break;
      await insert(tx, 1);
      throw new Error("the application gives up");
    });
    await assert.rejects(failing, /gives up/);
    await forms[0](async (tx) => {
      const batches = await Array.fromAsync(tx`SELECT generate_series(1, 5)`.cursor(2));
      await insert(tx, batches.flat().length);
    });
    assert.deepEqual(await take(), [5]);
  });
}

/** The account of `mariadbUrl` may create procedures and databases. `createDatabase` does that on PostgreSQL. */
export function specialCases(postgresUrl, mariadbUrl, createDatabase) {
  test("MariaDB: DDL is refused, and a commit that only the server can see is reported", async (t) => {
    const { admin, forms, table, insert, take } = await setUp(t, mariadbUrl, "mysql", mysql2);
    await admin.query(`CREATE PROCEDURE ${table}() BEGIN COMMIT; START TRANSACTION; END`);
    for (const form of forms) {
      for (const [end, mayHaveCommitted] of [
        [(tx) => tx.beginTransaction()],
        [(tx) => tx.execute(`TRUNCATE ${table}`)],
        [(tx) => tx.query(`DO 0; /*!40000 ALTER TABLE ${table} DISABLE KEYS */`)],
        [(tx) => tx.query(`CALL ${table}()`), true],
        [(tx) => tx.query(`EXECUTE IMMEDIATE 'ALTER TABLE ${table} COMMENT "a"'`), true],
      ]) {
        const error = await form(async (tx) => {
          await insert(tx, 1);
          await tx.query("CREATE TEMPORARY TABLE IF NOT EXISTS scratch (n INT)");
          await end(tx).catch(() => {});
          await insert(tx, 2);
        }).catch((each) => each);
        const expected = ["CONFIG", mayHaveCommitted, mayHaveCommitted ? [1] : []];
        assert.deepEqual([error.code, error.mayHaveCommitted, await take()], expected, String(end));
      }
    }
  });

  for (const [dialect, url] of Object.entries({ postgres: postgresUrl, mysql: mariadbUrl })) {
    test(`${dialect}: a nested call through another pool is refused, unless it is independent or on another database`, async (t) => {
      const { admin, forms, insert, take, table } = await setUp(t, url, dialect, driver);
      const [sameDatabase, locks] = [await knex(url, dialect), await connect("memory:")];
      const fence = sqlFence(dialect);
      const inner = ({ transaction, query }, work, independent?) =>
        fencedTransaction(locks, `${table} inner`, { fence, transaction, query, independent }, work);
      const write = (tx) => tx(table).insert({ n: 2 });
      await (dialect === "mysql" ? admin.query(`CREATE DATABASE ${table}`) : createDatabase(table));
      const otherDatabase = await driver(Object.assign(new URL(url), { pathname: table }).href, dialect);
      t.after(() => Promise.all([sameDatabase.close(), otherDatabase.close(), locks.close()]));
      await otherDatabase.pool.query(fence.schema);

      await assert.rejects(
        forms[0](() => inner(sameDatabase, write)),
        /cannot be nested/,
      );
      assert.deepEqual(await take(), []);
      const failing = forms[0](async (tx) => {
        await insert(tx, 1);
        await inner(sameDatabase, write, true);
        await inner(otherDatabase, () => {});
        throw new Error("the application gives up");
      });
      await assert.rejects(failing, /gives up/);
      assert.deepEqual(await take(), [2]);
    });

    test(`${dialect}: without a guard, a lost lock frees the rows at once, and later writes fail`, async (t) => {
      const { admin, forms, table, insert, take } = await setUp(t, url, dialect, handwritten);
      const locks = await connect("memory:");
      t.after(() => locks.close());
      const call = forms[0](async (tx) => {
        await insert(tx, 1);
        await locks.request(table, { steal: true }, () => admin.query(`INSERT INTO ${table} VALUES (1)`));
        await assert.rejects(insert(tx, 2));
      });
      const error = await within(
        20_000,
        "the call",
        call.catch((each) => each),
      );
      assert.deepEqual([error.code, error.mayHaveCommitted, await take()], ["LOCK_LOST", undefined, [1]]);
      await forms[0]((tx) => insert(tx, 3));
    });

    for (const [habit, library] of Object.entries({
      "reorders statements": reordering,
      "refuses a check": refusingOneCheck,
    }))
      test(`${dialect}: a library that ${habit} cannot hide a write that the callback has committed`, async (t) => {
        const { forms, query, table, insert, take } = await setUp(t, url, dialect, library);
        const locks = await connect("memory:");
        t.after(() => locks.close());
        const call = forms[0](async (tx, lock) => {
          await query(tx, "ROLLBACK", []);
          await insert(tx, 1);
          await query(tx, "BEGIN", []);
          await locks.request(table, { steal: true }, () => {});
          await eventually(20_000, "the loss of the lock", () => lock.signal.aborted);
        });
        const error = await call.then(assert.fail, (each) => each);
        const stored = await take();
        assert.deepEqual(stored, dialect === "postgres" ? [1] : []);
        if (stored.length > 0) assert.equal(error.mayHaveCommitted, true);
      });

    test(`${dialect}: a library that refuses concurrent statements rolls back, and its session still commits`, async (t) => {
      const { forms, pool, insert, take } = await setUp(t, url, dialect, oneAtATime);
      const call = forms[0]((tx) => insert(tx, 1).then(() => Promise.reject(new Error("the application gives up"))));
      await assert.rejects(call, { message: "the application gives up" });
      await insert(pool, 2);
      await pool.query("ROLLBACK");
      assert.deepEqual(await take(), [2]);
    });

    test(`${dialect}: a manual savepoint of Sequelize cannot undo a write in its sibling`, async (t) => {
      const { db, forms, insert, take } = await setUp(t, url, dialect, sequelize);
      for (const [failing, other] of [
        [0, 1],
        [1, 0],
      ]) {
        const call = forms[0](async (transaction) => {
          const savepoints = [await db.transaction({ transaction }), await db.transaction({ transaction })];
          await insert(savepoints[other], 1);
          await savepoints[other].commit();
          await savepoints[failing].rollback();
        });
        await assert.rejects(call, /a savepoint failed while other statements ran/);
      }
      await forms[0](async (transaction) => {
        for (const [n, end] of ["commit", "rollback", "commit"].entries()) {
          const savepoint = await db.transaction({ transaction });
          await insert(transaction, n);
          await db.transaction({ transaction: savepoint }, (inner) => insert(inner, n + 10));
          await savepoint[end]();
        }
      });
      assert.deepEqual(await take(), [0, 2, 10, 12]);
    });

    test(`${dialect}: Knex runs concurrent savepoints in turn, and one without a callback can roll back`, async (t) => {
      const { forms, insert, take } = await setUp(t, url, dialect, knex);
      await forms[0](async (tx) => {
        await Promise.allSettled([1, 1, 2].map((n) => tx.transaction((nested) => insert(nested, n))));
        const manual = await tx.transaction();
        await insert(manual, 3);
        await manual.rollback();
        await manual.executionPromise;
      });
      assert.deepEqual(await take(), [1, 2]);
    });
  }

  test("MariaDB: a library without a guard that rolls back on its own leaves no read-only session", async (t) => {
    const { db, table, admin } = await setUp(t, mariadbUrl, "mysql", knex);
    const locks = await connect("memory:");
    t.after(() => locks.close());
    const options = {
      fence: sqlFence("mysql"),
      transaction: (body) => db.transaction((hidden) => body({ hidden })),
      query: ({ hidden }, text, values) => hidden.raw(text, values),
    };
    const [[{ id }]] = await db.raw("SELECT CONNECTION_ID() AS id");
    await assert.rejects(fencedTransaction(locks, table, options, ({ hidden }) => hidden.rollback()));
    const isClosed = async () =>
      (await admin.query("SELECT 1 FROM information_schema.processlist WHERE id = ?", [id]))[0].length === 0;
    await eventually(10_000, "the end of the session", isClosed);
  });

  test("MariaDB: a callback that leaves the iterator of Drizzle commits", async (t) => {
    const { forms, insert, take } = await setUp(t, mariadbUrl, "mysql", drizzle);
    const call = forms[0](async (tx) => {
      await insert(tx, 1);
      for await (const _ of tx
        .select({ n: sql`seq` })
        .from(sql`seq_1_to_100000`)
        .iterator())
        break;
    });
    await within(20_000, "the call", call);
    assert.deepEqual(await take(), [1]);
  });

  cursorCases(postgresUrl, LIBRARIES.postgres["postgres.js"]);

  test("PostgreSQL: a savepoint after a cursor of postgres.js can roll back", async (t) => {
    const { forms, insert, take } = await setUp(t, postgresUrl, "postgres", LIBRARIES.postgres["postgres.js"]);
    await forms[0](async (tx) => {
      for await (const _ of tx`SELECT 1`.cursor()) continue;
      await insert(tx, 1);
      await tx`SAVEPOINT a`;
      await insert(tx, 2);
      await tx`ROLLBACK TO a`;
    });
    assert.deepEqual(await take(), [1]);
  });

  test("MariaDB: a transaction that cannot have savepoints survives an error and a procedure", async (t) => {
    const { admin, forms, table, insert, take } = await setUp(t, mariadbUrl, "mysql", mysql2);
    await admin.query(`CREATE TABLE ${table}_aria ENGINE = Aria TRANSACTIONAL = 1 AS SELECT 1 AS n`);
    await admin.query(`CREATE PROCEDURE ${table}() DO 0`);
    for (const form of forms) {
      await form(async (tx) => {
        await insert(tx, 1);
        await tx.query(`SELECT n FROM ${table}_aria`);
        await assert.rejects(tx.query("SAVEPOINT a"), { errno: 1178 });
        await tx.query(`CALL ${table}()`);
        await insert(tx, 2);
      });
      assert.deepEqual(await take(), [1, 2]);
    }
  });

  test("MariaDB: a deadlock that the callback catches rejects the call in a session without autocommit", async (t) => {
    const { admin, forms, pool, table, insert, take } = await setUp(t, mariadbUrl, "mysql", mysql2);
    await pool.query("SET autocommit = 0");
    for (const form of forms) {
      await form((tx) => insert(tx, 1).then(() => assert.rejects(insert(tx, 1))));
      assert.deepEqual(await take(), [1]);

      // InnoDB spares the larger transaction.
      await admin.query("BEGIN");
      await admin.query(`INSERT INTO ${table} SELECT seq FROM seq_10_to_99`);
      const call = form(async (tx) => {
        await insert(tx, 1);
        const rival = admin.query(`INSERT INTO ${table} VALUES (1)`).then(() => admin.query("ROLLBACK"));
        await assert.rejects(insert(tx, 10));
        await rival;
        await insert(tx, 2);
      });
      await assert.rejects(call, { code: "ER_LOCK_DEADLOCK" });
      assert.deepEqual(await take(), []);
    }
  });

  test("MariaDB: a callback that destroys its connection during a stream rejects with its own error", async (t) => {
    const { forms } = await setUp(t, mariadbUrl, "mysql", mysql2);
    for (const form of forms) {
      const call = form(async (tx) => {
        const rows = tx.connection.query("SELECT REPEAT('x', 1000) FROM seq_1_to_100000").stream();
        await new Promise((resolve) => rows.on("error", () => {}).once("readable", resolve));
        tx.destroy();
        throw new Error("the client has left");
      });
      await assert.rejects(within(30_000, "the call", call), { message: "the client has left" });
    }
  });

  describe("an adapter's own transaction ends when Knex gives up its rollback", { concurrency: true }, () => {
    for (const [dialect, url] of Object.entries({ postgres: postgresUrl, mysql: mariadbUrl })) {
      test(dialect, async (t) => {
        const { admin, transaction, insert, table } = await setUp(t, url, dialect, knex);
        await admin.query("BEGIN");
        await admin.query(`INSERT INTO ${table} VALUES (1)`);
        const call = transaction((tx) => insert(tx, 1).timeout(50));
        await assert
          .rejects(within(30_000, "the call", call), { name: "KnexTimeoutError" })
          .finally(() => admin.query("ROLLBACK"));
      });
    }
  });

  test("MariaDB: a procedure that is queued when Knex gives up its rollback leaves a doubt", async (t) => {
    const { db, admin, transaction, insert, table, take } = await setUp(t, mariadbUrl, "mysql", knex);
    await admin.query(`CREATE PROCEDURE ${table}() COMMIT`);
    await admin.query("BEGIN");
    await admin.query(`INSERT INTO ${table} VALUES (1)`);
    const call = transaction(async (tx) => {
      insert(tx, 1).catch(() => {});
      await nextTurn();
      tx.raw(`CALL ${table}()`).catch(() => {});
      await nextTurn();
      throw new Error("the application gives up");
    });
    await assert
      .rejects(within(30_000, "the call", call), { mayHaveCommitted: true })
      .finally(() => admin.query("ROLLBACK"));
    await db.raw("DO 0");
    assert.deepEqual(await take(), [1]);
  });

  test("MariaDB: a queued ROLLBACK is not taken for that of Sequelize, which a hook delays", async (t) => {
    const { db, admin, forms, query, insert, table, take } = await setUp(t, mariadbUrl, "mysql", sequelize);
    db.addHook("beforeQuery", ({ completesTransaction }) => (completesTransaction ? sleep(100) : undefined));
    for (const form of forms) {
      await admin.query("BEGIN");
      await admin.query(`INSERT INTO ${table} SELECT seq FROM seq_10_to_99`);
      const call = form(async (tx) => {
        await insert(tx, 1);
        const rival = admin.query(`INSERT INTO ${table} VALUES (1)`).then(() => admin.query("ROLLBACK"));
        await Promise.allSettled([
          rival,
          insert(tx, 10),
          query(tx, "DO 0", []),
          query(tx, "ROLLBACK", []),
          insert(tx, 2),
        ]);
      });
      await assert.rejects(call, (error) => error.original.code === "ER_LOCK_DEADLOCK" && !error.mayHaveCommitted);
      assert.deepEqual(await take(), []);
    }
  });

  describe("PostgreSQL: a rollback of Sequelize does not reach an earlier savepoint of the same name", () => {
    const giveUp = () => Promise.reject(new Error("the application gives up"));
    const isAborted = (error) => error.original.code === "25P02" && !error.mayHaveCommitted;

    async function setUpSavepoints(t) {
      const subject = await setUp(t, postgresUrl, "postgres", sequelize);
      t.mock.method(console, "warn", () => {});
      const nest = (transaction, work) => subject.db.transaction({ transaction }, work);
      /** Sequelize renames `savepoint` after a child that the server has refused. */
      async function failToNest(savepoint) {
        await subject.insert(savepoint, 1).catch(() => {});
        await nest(savepoint, () => {});
      }
      return { ...subject, nest, failToNest };
    }

    test("after a nested one could not be set", async (t) => {
      const { forms, insert, take, nest, failToNest } = await setUpSavepoints(t);
      for (const form of forms) {
        await form(async (tx) => {
          await nest(tx, (earlier) => insert(earlier, 1));
          const failing = nest(tx, (later) => insert(later, 2).then(() => failToNest(later)));
          await assert.rejects(failing, isAborted);
          await insert(tx, 3);
        });
        assert.deepEqual(await take(), [1, 3]);
      }
    });

    test("after a sibling has removed its own", async (t) => {
      const { forms, insert, take, nest } = await setUpSavepoints(t);
      for (const form of forms) {
        const call = form(async (tx) => {
          await nest(tx, (earlier) => insert(earlier, 1));
          const nested = Promise.withResolvers();
          const first = nest(tx, () => nested.promise.then(giveUp));
          const second = nest(tx, async (savepoint) => {
            await nest(savepoint, () => {});
            nested.resolve();
            await first;
          });
          await assert.rejects(second, /gives up/);
        });
        await assert.rejects(call, /a savepoint failed while other statements ran/);
        assert.deepEqual(await take(), []);
      }
    });

    test("if the call is itself a savepoint", async (t) => {
      const { db, insert, take, nest, failToNest } = await setUpSavepoints(t);
      const outer = db.transaction(async (transaction) => {
        await nest(transaction, (earlier) => insert(earlier, 1));
        await assert.rejects(adapters.sequelize(db, { transaction }).transaction(failToNest), isAborted);
        await insert(transaction, 2);
      });
      await outer;
      assert.deepEqual(await take(), [1, 2]);
    });
  });

  test("PostgreSQL: an error that a subscriber of TypeORM ignores before the commit rejects the call", async (t) => {
    const { db, forms, insert, take } = await setUp(t, postgresUrl, "postgres", typeorm);
    let n;
    db.subscribers.push({ beforeTransactionCommit: ({ manager }) => insert(manager, n).catch(() => {}) });
    for (const form of forms) {
      n = 2;
      await form((tx) => insert(tx, 1));
      assert.deepEqual(await take(), [1, 2]);
      n = 1;
      const error = await form((tx) => insert(tx, 1)).catch((each) => each);
      assert.deepEqual([error.code, error.mayHaveCommitted, await take()], ["25P02", undefined, []]);
    }
  });

  test("MariaDB: a rollback in a subscriber of TypeORM before the commit rejects the call", async (t) => {
    const { db, admin, forms, table, insert, take } = await setUp(t, mariadbUrl, "mysql", typeorm);
    await admin.query(`CREATE PROCEDURE ${table}() ROLLBACK`);
    db.subscribers.push({ beforeTransactionCommit: ({ manager }) => manager.query(`CALL ${table}()`) });
    for (const form of forms) {
      await assert.rejects(
        form((tx) => insert(tx, 1)),
        /has ended its transaction/,
      );
      assert.deepEqual(await take(), []);
    }
  });
}
