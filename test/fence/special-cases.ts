/** Callbacks that the property's steps do not generate. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { createPool } from "mysql2/promise";
import { within } from "../../engine-kit/expect.ts";
import { adapters, fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";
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
const knex = (url, dialect) => LIBRARIES[dialect].Knex(url, dialect);
const sequelize = (url, dialect) => LIBRARIES[dialect].Sequelize(url, dialect);

function mysql2(uri) {
  const pool = createPool({ uri, connectionLimit: 1, multipleStatements: true });
  return { ...adapters.mysql2(pool), close: () => pool.end() };
}

/** The account of `mariadbUrl` may create procedures. */
export function specialCases(postgresUrl, mariadbUrl) {
  test("MariaDB: a migration in an adapter's own transaction runs to its end", async (t) => {
    const { transaction, table, insert, take } = await setUp(t, mariadbUrl, "mysql", mysql2);
    for (const statement of [
      `DROP PROCEDURE IF EXISTS ${table}; CREATE PROCEDURE ${table}() BEGIN START TRANSACTION; COMMIT; END`,
      `CALL ${table}()`,
      `PREPARE change_table FROM 'ALTER TABLE ${table} COMMENT "a"'; EXECUTE change_table`,
      `/*!40000 ALTER TABLE ${table} DISABLE KEYS */`,
    ]) {
      await transaction(async (tx) => {
        await insert(tx, 1);
        await tx.query(statement);
        await assert.rejects(insert(tx, 1), { code: "ER_DUP_ENTRY" });
        await insert(tx, 2);
      });
      assert.deepEqual(await take(), [1, 2], statement);
    }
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
    const { admin, forms, transaction, table, insert, take } = await setUp(t, mariadbUrl, "mysql", mysql2);
    await transaction((tx) => tx.query("SET autocommit = 0"));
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

  describe("MariaDB: a commit that is queued when Knex rejects leaves a doubt", { concurrency: true }, () => {
    const commits = {
      "its own method": (tx) => tx.commit(),
      "a statement, beyond the timeout of the rollback": (tx) => tx.raw("COMMIT"),
    };
    for (const [title, commit] of Object.entries(commits)) {
      test(title, async (t) => {
        const { db, admin, transaction, insert, table, take } = await setUp(t, mariadbUrl, "mysql", knex);
        await admin.query("BEGIN");
        await admin.query(`INSERT INTO ${table} VALUES (1)`);
        const call = transaction(async (tx) => {
          insert(tx, 1).catch(() => {});
          await nextTurn();
          commit(tx).catch(() => {});
          await nextTurn();
          throw new Error("the application gives up");
        });
        await assert
          .rejects(within(30_000, "the call", call), { mayHaveCommitted: true })
          .finally(() => admin.query("ROLLBACK"));
        await db.raw("DO 0");
        assert.deepEqual(await take(), [1]);
      });
    }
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
        await assert.rejects(call, isAborted);
        assert.deepEqual(await take(), []);
      }
    });

    test("and the parent of such siblings can still roll back", async (t) => {
      const { forms, insert, take, nest } = await setUpSavepoints(t);
      for (const form of forms) {
        await form(async (tx) => {
          const insertAll = (batch) =>
            nest(tx, (parent) => Promise.all(batch.map((n) => nest(parent, (item) => insert(item, n)))));
          await insertAll([1, 2]);
          await assert.rejects(insertAll([1, 3]), { name: "SequelizeUniqueConstraintError" });
          await insertAll([4, 5]);
        });
        assert.deepEqual(await take(), [1, 2, 4, 5]);
      }
    });

    test("if the call is itself a savepoint", async (t) => {
      const { db, insert, take, nest, failToNest } = await setUpSavepoints(t);
      const outer = db.transaction(async (transaction) => {
        await nest(transaction, (earlier) => insert(earlier, 1));
        await assert.rejects(adapters.sequelize(db, { transaction }).transaction(failToNest), isAborted);
        await insert(transaction, 2);
      });
      await assert.rejects(outer, isAborted);
      assert.deepEqual(await take(), []);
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
