/** The drivers and ORMs of docs/guide/fencing.md. Each has one connection, so that a test can see what was left in it. */
import { sql } from "drizzle-orm";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle as drizzlePostgres } from "drizzle-orm/node-postgres";
import createKnex from "knex";
import { CompiledQuery, Kysely, MysqlDialect, PostgresDialect } from "kysely";
import { createPool } from "mysql2";
import { Sequelize } from "sequelize";
import { DataSource } from "typeorm";
import { driver, postgresPool } from "./drivers.ts";

const mysqlPool = (uri) => createPool({ uri, connectionLimit: 1 });

export const LIBRARIES = {
  driver,
  async Sequelize(url) {
    const db = new Sequelize(url, { logging: false, pool: { max: 1 } });
    return {
      placeholders: "$1",
      transaction: (body) => db.transaction(body),
      query: (transaction, text, bind) => db.query(text, { bind, transaction }),
      close: () => db.close(),
    };
  },
  async Knex(connection, dialect) {
    const client = dialect === "mysql" ? "mysql2" : "pg";
    const db = createKnex({ client, connection, pool: { min: 0, max: 1 }, log: { warn() {} } });
    return {
      placeholders: "?",
      transaction: (body) => db.transaction(body),
      query: (tx, text, values) => tx.raw(text, values),
      close: () => db.destroy(),
    };
  },
  async Kysely(url, name) {
    const dialect =
      name === "mysql" ? new MysqlDialect({ pool: mysqlPool(url) }) : new PostgresDialect({ pool: postgresPool(url) });
    const db = new Kysely({ dialect });
    return {
      transaction: (body) => db.transaction().execute(body),
      query: (tx, text, values) => tx.executeQuery(CompiledQuery.raw(text, values)),
      close: () => db.destroy(),
    };
  },
  async Drizzle(url, dialect) {
    const db = dialect === "mysql" ? drizzleMysql(mysqlPool(url).promise()) : drizzlePostgres(postgresPool(url));
    return {
      placeholders: "?",
      transaction: (body) => db.transaction(body),
      query: (tx, text, values) => tx.execute(sql(Object.assign(text.split("?"), { raw: [] }), ...values)),
      close: () => db.$client.end(),
    };
  },
  async TypeORM(url, type) {
    const db = await new DataSource({ type, url, poolSize: 1 }).initialize();
    return {
      transaction: (body) => db.transaction(body),
      query: (tx, text, values) => tx.query(text, values),
      close: () => db.destroy(),
    };
  },
};
