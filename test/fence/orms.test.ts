/** The SQL fence in real transactions of five ORMs, with the `query` functions of docs/guide/fencing.md. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { sql } from "drizzle-orm";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle as drizzlePostgres } from "drizzle-orm/node-postgres";
import createKnex from "knex";
import { CompiledQuery, Kysely, MysqlDialect, PostgresDialect } from "kysely";
import { createPool } from "mysql2";
import { Pool } from "pg";
import { Sequelize } from "sequelize";
import { DataSource } from "typeorm";
import { startMariadb } from "../../servers/mariadb.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { sqlFence } from "../../src/fence/index.ts";

const ORMS = {
  async Sequelize(url) {
    const db = new Sequelize(url, { logging: false });
    return {
      placeholders: "$1",
      transaction: (work) =>
        db.transaction((transaction) => work((text, bind) => db.query(text, { bind, transaction }))),
      close: () => db.close(),
    };
  },
  async Knex(connection, dialect) {
    const db = createKnex({ client: dialect === "mysql" ? "mysql2" : "pg", connection });
    return {
      placeholders: "?",
      transaction: (work) => db.transaction((tx) => work((text, values) => tx.raw(text, values))),
      close: () => db.destroy(),
    };
  },
  async Kysely(url, name) {
    const dialect =
      name === "mysql"
        ? new MysqlDialect({ pool: createPool(url) })
        : new PostgresDialect({ pool: new Pool({ connectionString: url }) });
    const db = new Kysely({ dialect });
    return {
      transaction: (work) =>
        db.transaction().execute((tx) => work((text, values) => tx.executeQuery(CompiledQuery.raw(text, values)))),
      close: () => db.destroy(),
    };
  },
  async Drizzle(url, dialect) {
    const db = dialect === "mysql" ? drizzleMysql(url) : drizzlePostgres(url);
    return {
      placeholders: "?",
      transaction: (work) =>
        db.transaction((tx) =>
          work((text, values) => tx.execute(sql(Object.assign(text.split("?"), { raw: [] }), ...values))),
        ),
      close: () => db.$client.end(),
    };
  },
  async TypeORM(url, type) {
    const db = await new DataSource({ type, url }).initialize();
    return {
      transaction: (work) => db.transaction((manager) => work((text, values) => manager.query(text, values))),
      close: () => db.destroy(),
    };
  },
};

const [postgres, mysql] = await Promise.all([startPostgres(), startMariadb()]);
after(() => Promise.all([postgres.stop(), mysql.stop()]));

for (const [dialect, { url }] of Object.entries({ postgres, mysql })) {
  for (const [name, open] of Object.entries(ORMS)) {
    test(`${name} on ${dialect}: a stale token is rejected, and a rollback undoes the mark`, async (t) => {
      const { placeholders, transaction, close } = await open(url, dialect);
      t.after(close);
      const fence = sqlFence(dialect, { placeholders });
      await transaction((query) => query(fence.schema, []));
      const base = 2n ** 60n;
      const enter = (token, work = () => {}) =>
        transaction((query) => fence.enter(query, `${name} '?$1é`, base + token).then(work));
      await enter(10n);
      await enter(10n);
      await assert.rejects(enter(9n), { code: "STALE_TOKEN", seen: base + 10n });
      await assert.rejects(
        enter(20n, () => assert.fail("rolled back")),
        /rolled back/,
      );
      await enter(11n);
    });
  }
}
