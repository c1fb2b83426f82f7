/** Libraries for PostgreSQL and MySQL. */
import { type Library, type Lock, type Settings, verrou } from "./library.ts";

const CONNECTIONS = 8;

const isPostgres = (url: string): boolean => url.startsWith("postgres");
const pgPool = async (url: string, max = CONNECTIONS) => new (await import("pg")).Pool({ connectionString: url, max });
const mysqlPool = async (uri: string) => (await import("mysql2")).createPool({ uri, connectionLimit: CONNECTIONS });

async function baseline(url: string): Promise<Lock> {
  const pool = isPostgres(url) ? await pgPool(url) : (await mysqlPool(url)).promise();
  const execute = (text: string, ...values: string[]): Promise<unknown> =>
    "execute" in pool
      ? pool.execute(text, values)
      : pool.query({ name: text.slice(0, 6), text: text.replace("?", () => "$1"), values });
  await execute("CREATE TABLE IF NOT EXISTS baseline (name VARCHAR(100) PRIMARY KEY)");
  return async (name, work) => {
    await execute("INSERT INTO baseline VALUES (?)", name);
    await work();
    await execute("DELETE FROM baseline WHERE name = ?", name);
  };
}

async function overKnex(url: string, settings: Settings): Promise<Lock> {
  const { default: knex } = await import("knex");
  const connection = knex({
    client: isPostgres(url) ? "pg" : "mysql2",
    connection: url,
    pool: { min: 0, max: CONNECTIONS },
  });
  return await verrou("knex", { connection, tableName: "verrou_knex" }, settings);
}

async function overKysely(url: string, settings: Settings): Promise<Lock> {
  const { Kysely, MysqlDialect, PostgresDialect } = await import("kysely");
  const dialect = isPostgres(url)
    ? new PostgresDialect({ pool: await pgPool(url) })
    : new MysqlDialect({ pool: await mysqlPool(url) });
  return await verrou("kysely", { connection: new Kysely({ dialect }), tableName: "verrou_kysely" }, settings);
}

async function advisory(url: string): Promise<Lock> {
  const pool = await pgPool(url, 64);
  return async (name, work) => {
    const client = await pool.connect();
    await client.query({ name: "lock", text: "SELECT pg_advisory_lock(hashtext($1))", values: [name] });
    await work();
    await client.query({ name: "unlock", text: "SELECT pg_advisory_unlock(hashtext($1))", values: [name] });
    client.release();
  };
}

export const MYSQL: readonly Library[] = [
  { name: "INSERT, DELETE", kind: "baseline", open: baseline },
  { name: "verrou (Knex)", kind: "peer", polls: true, open: overKnex },
  { name: "verrou (Kysely)", kind: "peer", polls: true, open: overKysely },
];

export const POSTGRES: readonly Library[] = [...MYSQL, { name: "pg_advisory_lock", kind: "reference", open: advisory }];
