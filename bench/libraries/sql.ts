/** Libraries for PostgreSQL and MySQL. */
import { type Library, type Lock, verrou } from "./library.ts";

const CONNECTIONS = 8;
/** For all processes together. The largest gives each caller a connection. */
const TUNED_CONNECTIONS = [24, 8, 64];

const isPostgres = (url: string): boolean => url.startsWith("postgres");
const pgPool = async (url: string, max = CONNECTIONS) => new (await import("pg")).Pool({ connectionString: url, max });
const mysqlPool = async (uri: string, connectionLimit = CONNECTIONS) =>
  (await import("mysql2")).createPool({ uri, connectionLimit });

async function openKnex(url: string, max: number): Promise<object> {
  const { default: knex } = await import("knex");
  return knex({ client: isPostgres(url) ? "pg" : "mysql2", connection: url, pool: { min: 0, max } });
}

async function openKysely(url: string, max: number): Promise<object> {
  const { Kysely, MysqlDialect, PostgresDialect } = await import("kysely");
  const dialect = isPostgres(url)
    ? new PostgresDialect({ pool: await pgPool(url, max) })
    : new MysqlDialect({ pool: await mysqlPool(url, max) });
  return new Kysely({ dialect });
}

/** Configurations that differ only in their polling interval share a pool, so that the server has enough connections. */
function verrouOver(name: string, openPool: (url: string, max: number) => Promise<object>): Library {
  const driver = name.toLowerCase();
  const pools: Record<string, object> = {};
  return {
    name: `verrou (${name})`,
    kind: "peer",
    polls: true,
    tunings: (processes) => TUNED_CONNECTIONS.map((total) => ({ connections: total / processes })),
    async open(url, settings) {
      const { connections = CONNECTIONS } = settings;
      const connection = (pools[`${url} ${connections}`] ??= await openPool(url, connections));
      return await verrou(driver, { connection, tableName: `verrou_${driver}` }, settings);
    },
  };
}

async function advisory(url: string): Promise<Lock> {
  const pool = await pgPool(url);
  return async (name, work) => {
    const client = await pool.connect();
    await client.query({ name: "lock", text: "SELECT pg_advisory_lock(hashtext($1))", values: [name] });
    await work();
    await client.query({ name: "unlock", text: "SELECT pg_advisory_unlock(hashtext($1))", values: [name] });
    client.release();
  };
}

async function getLock(url: string): Promise<Lock> {
  const pool = (await mysqlPool(url)).promise();
  return async (name, work) => {
    const connection = await pool.getConnection();
    await connection.execute("DO GET_LOCK(?, 3600)", [name]);
    await work();
    await connection.execute("DO RELEASE_LOCK(?)", [name]);
    connection.release();
  };
}

const PEERS: readonly Library[] = [verrouOver("Knex", openKnex), verrouOver("Kysely", openKysely)];

export const MYSQL: readonly Library[] = [...PEERS, { name: "GET_LOCK", kind: "reference", open: getLock }];
export const POSTGRES: readonly Library[] = [...PEERS, { name: "pg_advisory_lock", kind: "reference", open: advisory }];
