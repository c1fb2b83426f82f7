/** The end of a transaction, on every server and with the libraries and settings that the gate omits. */
import { createRequire } from "node:module";
import { join } from "node:path";
import { after } from "node:test";
import { PGlite } from "@electric-sql/pglite";
import { sql } from "drizzle-orm";
import { drizzle as drizzlePglite } from "drizzle-orm/pglite";
import { drizzle } from "drizzle-orm/postgres-js";
import { createPool } from "mysql2/promise";
import { startMariadb } from "../../servers/mariadb.ts";
import { installPackage } from "../../servers/npm.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { adapters, sqlFence } from "../../src/fence/index.ts";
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
