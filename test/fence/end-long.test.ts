/** The end of a transaction, on every server and with the libraries and settings that the gate omits. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { PGlite } from "@electric-sql/pglite";
import { sql } from "drizzle-orm";
import { drizzle as drizzlePg } from "drizzle-orm/node-postgres";
import { integer, pgTable } from "drizzle-orm/pg-core";
import { drizzle as drizzlePglite } from "drizzle-orm/pglite";
import { drizzle } from "drizzle-orm/postgres-js";
import { createPool } from "mysql2/promise";
import { startMariadb } from "../../servers/mariadb.ts";
import { installPackage } from "../../servers/npm.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { adapters, fencedTransaction, sqlFence } from "../../src/fence/index.ts";
import { connect } from "../../src/index.ts";
import { deadlockCases, endCases } from "./end-cases.ts";
import { LIBRARIES } from "./libraries.ts";
import { createTables } from "./library-cases.ts";
import { prisma, prisma8 } from "./prisma.ts";

const load = async (name, version) => createRequire(join(await installPackage(name, version), "index.js"))(name);
const [postgres3, oldKysely] = await Promise.all([load("postgres", "3.4.11"), load("kysely", "0.27.6")]);
const [postgres, mariadb, mysql, pglite] = await Promise.all([
  startPostgres(),
  startMariadb(),
  startMariadb({ mysql: true, runtimeSettings: ["innodb_rollback_on_timeout = ON"] }),
  PGlite.create(),
]);
after(() => Promise.all([postgres.stop(), mariadb.stop(), mysql.stop(), pglite.close()]));
await Promise.all([
  createTables(postgres.url, "postgres"),
  createTables(mariadb.url, "mysql"),
  createTables(mysql.url, "mysql"),
]);
await pglite.exec(sqlFence("postgres").schema);

function withoutAdapter(library) {
  return async (url, dialect) => {
    const opened = await LIBRARIES[dialect][library](url, dialect);
    return { ...opened, ownTransaction: (body) => opened.db.transaction(body) };
  };
}

const COMMON = {
  "Prisma 7": prisma,
  "Drizzle without an adapter": withoutAdapter("Drizzle"),
  "TypeORM without an adapter": withoutAdapter("TypeORM"),
};
const MYSQL = {
  ...LIBRARIES.mysql,
  ...COMMON,
  "driver with pipelined, prepared statements"(uri) {
    const pool = createPool({ uri, connectionLimit: 1, pipelining: true });
    return { ...adapters.mysql2(pool), query: (tx, text, values) => tx.execute(text, values), close: () => pool.end() };
  },
  "Kysely 0.27"(uri) {
    const { pool } = createPool({ uri, connectionLimit: 1 });
    const db = new oldKysely.Kysely({ dialect: new oldKysely.MysqlDialect({ pool }) });
    return { ...adapters.kysely(db, { pool }), close: () => db.destroy() };
  },
};

endCases("PostgreSQL", postgres.url, "postgres", {
  ...COMMON,
  "Prisma 8": prisma8,
  "postgres.js 3"(url) {
    const db = postgres3(url, { max: 1 });
    return { ...adapters.postgres(db), close: () => db.end() };
  },
  "Drizzle with postgres.js 3"(url) {
    const client = postgres3(url, { max: 1 });
    return { ...adapters.drizzle(drizzle(client), sql), close: () => client.end() };
  },
});
endCases("PGlite", undefined, "postgres", {
  "Its own API": () => ({
    ownTransaction: (body) => pglite.transaction(body),
    query: (tx, text, values) => tx.query(text, values),
    admin: pglite,
    close() {},
  }),
  Drizzle: () => ({ ...adapters.drizzle(drizzlePglite(pglite), sql), admin: pglite, close() {} }),
});
endCases("MariaDB", mariadb.url, "mysql", MYSQL);
endCases("MySQL", mysql.url, "mysql", MYSQL);
deadlockCases("MariaDB", mariadb.url, MYSQL, "statement");
deadlockCases("MySQL", mysql.url, MYSQL, "transaction");

test("a stream of pg and a relational query of Drizzle work until the transaction ends", async (t) => {
  const QueryStream = await load("pg-query-stream", "4.10.3");
  const { pool, close } = await LIBRARIES.postgres.driver(postgres.url, "postgres");
  t.after(close);
  await pool.query("INSERT INTO counter VALUES ('read', 1)");
  const db = drizzlePg(pool, { schema: { counter: pgTable("counter", { n: integer() }) } });
  for (const [{ transaction }, read] of [
    [adapters.pg(pool), (tx) => tx.query(new QueryStream("SELECT n FROM counter")).toArray()],
    [adapters.drizzle(db, sql), (tx) => tx.query.counter.findMany().execute()],
  ] as const) {
    const [ended, rows] = await transaction(async (tx) => [tx, await read(tx)]);
    assert.deepEqual(rows, [{ n: 1 }]);
    await assert.rejects(read(ended), (error) => (error.cause ?? error).code === "CONFIG");
  }
});

test("a savepoint of Prisma rolls back the statements that were waiting when it failed", async (t) => {
  const { db, transaction, close } = await prisma(mariadb.url, "mysql");
  t.after(close);
  const insertAll = (tx) =>
    Promise.all([1, 1, 2, 3, 4].map((n) => tx.$executeRaw`INSERT INTO counter VALUES (${n}, 1)`));
  await transaction((tx) => assert.rejects(tx.$transaction(insertAll), /Duplicate/));
  assert.deepEqual(await db.$queryRaw`SELECT name FROM counter`, []);
});

test("a rollback by the callback returns the connection of Knex with its own timeout", async (t) => {
  const { db, transaction, query, close } = await LIBRARIES.mysql.Knex(mariadb.url, "mysql");
  const locks = await connect("memory:");
  t.after(() => Promise.all([close(), locks.close()]));
  await db.raw("SET wait_timeout = 777");
  await assert.rejects(
    fencedTransaction(locks, t.name, { fence: sqlFence("mysql"), transaction, query }, (tx) => tx.rollback()),
  );
  assert.deepEqual((await db.raw("SELECT @@wait_timeout AS seconds"))[0], [{ seconds: 777 }]);
});
