/** Old versions of libraries, which the guards must not break. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { createPool } from "mysql2";
import { Pool } from "pg";
import { startMariadb } from "../../servers/mariadb.ts";
import { installPackage } from "../../servers/npm.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { adapters, fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";
import { driver, rowsOf } from "./drivers.ts";

const load = async (name, version) => createRequire(join(await installPackage(name, version), "index.js"))(name);
const [postgres, mariadb, locks] = await Promise.all([startPostgres(), startMariadb(), connect("memory:")]);
after(() => Promise.all([postgres.stop(), mariadb.stop(), locks.close()]));

const knex = (version) => async (connection, dialect) => {
  const db = (await load("knex", version))({ client: dialect === "mysql" ? "mysql2" : "pg", connection });
  return { ...adapters.knex(db), close: () => db.destroy() };
};

const LIBRARIES = {
  "Knex 0.20.9": knex("0.20.9"),
  "Knex 0.20.10": knex("0.20.10"),
  async "Sequelize 5"(url) {
    const db = new (await load("sequelize", "5.22.5"))(url, { logging: false });
    return { ...adapters.sequelize(db), db, close: () => db.close() };
  },
  async "Kysely 0.23"(url, name) {
    const { Kysely, MysqlDialect, PostgresDialect } = await load("kysely", "0.23.5");
    const pool = name === "mysql" ? createPool(url) : new Pool({ connectionString: url });
    const db = new Kysely({ dialect: name === "mysql" ? new MysqlDialect({ pool }) : new PostgresDialect({ pool }) });
    return { ...adapters.kysely(db, { pool }), close: () => db.destroy() };
  },
};

for (const [dialect, { url }] of Object.entries({ postgres, mysql: mariadb })) {
  for (const [library, open] of Object.entries(LIBRARIES)) {
    test(`${library} on ${dialect}: concurrent transactions commit all or nothing`, async (t) => {
      const [{ transaction, query, close }, admin] = [await open(url, dialect), await driver(url, dialect)];
      t.after(() => Promise.all([close(), admin.close()]));
      const fence = sqlFence(dialect);
      for (const statement of [fence.schema, "CREATE TABLE IF NOT EXISTS item (n INT PRIMARY KEY)", "DELETE FROM item"])
        await admin.pool.query(statement);
      const insert = (tx, n) => query(tx, `INSERT INTO item VALUES (${n})`, []);
      const numbers = Array.from({ length: 300 }, (_, n) => n);
      const fails = (n) => n % 3 === 0;
      const calls = numbers.map((n) => {
        async function work(tx) {
          await insert(tx, n);
          if (fails(n)) await insert(tx, n);
        }
        if (n % 2 === 0) return transaction(work);
        return fencedTransaction(locks, `item-${n}`, { fence, transaction, query }, work);
      });
      for (const [n, { status, reason }] of (await Promise.allSettled(calls)).entries()) {
        if (fails(n)) assert.match(String(reason?.original ?? reason), /duplicate/i);
        else assert.equal(status, "fulfilled", reason);
      }
      const stored = rowsOf(await admin.pool.query("SELECT n FROM item ORDER BY n")).map(({ n }) => n);
      assert.deepEqual(
        stored,
        numbers.filter((n) => !fails(n)),
      );
    });
  }
}

test("Sequelize 5: a savepoint keeps its Bluebird promises, and ends with the transaction", async (t) => {
  const { db, transaction, query, close } = await LIBRARIES["Sequelize 5"](postgres.url);
  t.after(close);
  const late = await transaction(async (tx) => {
    const savepoint = await db.transaction({ transaction: tx });
    assert.equal(await savepoint.rollback().return("undone"), "undone");
    return await db.transaction({ transaction: tx });
  });
  await assert.rejects(query(late, "SELECT 1", []), /no longer use it/);
});
