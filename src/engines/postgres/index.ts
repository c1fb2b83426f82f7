/** The postgres engine: locks in tables of a PostgreSQL database. See docs/engines/postgres.md. */
import { systemClock, type Clock } from "../../runtime/clock.ts";
import type { Engine } from "../../core/contract/engine.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { checkKnown } from "../../config/known-options.ts";
import { LeaseEngine } from "../../core/lease/lease-engine.ts";
import type { LeaseStore } from "../../core/contract/lease-store.ts";
import type { Driver } from "./connection.ts";
import { pgByPool, pgByUrl, type PgPool } from "./pg.ts";
import { pglite, type Pglite } from "./pglite.ts";
import { postgresJs, type PostgresJs } from "./postgres-js.ts";
import { DEFAULT_SCHEMA } from "./schema.ts";
import { PostgresStore } from "./store.ts";
import { urlOptions } from "./url.ts";

export { schemaSql } from "./schema.ts";
export type { PgPool, Pglite, PostgresJs };

export interface PostgresOptions {
  /** `postgres://user:password@host:5432/database`. Needs the package `pg`. One of `url`, `pool`, `sql` and `pglite` is given. */
  url?: string | undefined;
  /** A `Pool` of `pg`: our own few connections are made as it makes its own; it is never used up and never closed. */
  pool?: PgPool | undefined;
  /** An instance of postgres.js: our own few connections are made with its settings; it is never closed. */
  sql?: PostgresJs | undefined;
  /** An instance of PGlite, which runs PostgreSQL inside this process. */
  pglite?: Pglite | undefined;
  /** The schema of the tables and procedures. Default: `holdfast`. */
  schema?: string | undefined;
  /** Makes tables and procedures where they are missing. Default: true. `schemaSql()` and `holdfast sql postgres` print them. */
  migrate?: boolean | undefined;
  /** Connections for locking and releasing, opened as they are needed; one more renews and listens. Default: 4; 1 … 32. */
  connections?: number | undefined;
  /** How long one command may take, ms. Default: 5,000; 100 … 60,000. */
  commandTimeoutMs?: number | undefined;
  /** How long a name is remembered after its last use, ms: a server clock set back by less repeats no token. Default: an hour; 100 … 7 days. */
  rememberMs?: number | undefined;
  /** Default: this machine's clocks. */
  clock?: Clock | undefined;
}

const OPTIONS: readonly (keyof PostgresOptions)[] = [
  "url",
  "pool",
  "sql",
  "pglite",
  "schema",
  "migrate",
  "connections",
  "commandTimeoutMs",
  "rememberMs",
  "clock",
];
const HOUR_MS = 3_600_000;

/**
 * Locks in a PostgreSQL database. Does no I/O yet. Errors: `ConfigError`.
 *
 * Cost: one round trip and one commit to lock, one round trip to unlock.
 * @example
 * import { Pool } from "pg";
 * import { connect } from "holdfast";
 * import { postgres } from "holdfast/engines/postgres";
 *
 * const pool = new Pool({ connectionString: "postgres://user:secret@localhost/app" }); // yours
 * const locks = await connect(postgres({ pool }));
 * await locks.close();
 * await pool.end();
 */
export function postgres(options: PostgresOptions): Engine {
  return new LeaseEngine(postgresStore(options), options.clock ?? systemClock);
}

/** The store under the engine. @internal */
export function postgresStore(options: PostgresOptions): LeaseStore {
  checkKnown(options, OPTIONS);
  const { url, pool, sql, pglite: database } = options;
  if ([url, pool, sql, database].filter((each) => each !== undefined).length !== 1) {
    throw new ConfigError("postgres() takes one of url, pool, sql and pglite");
  }
  const fromUrl = url === undefined ? undefined : urlOptions(url);
  return new PostgresStore({
    clock: options.clock ?? systemClock,
    driver: driverOf(options, fromUrl),
    schema: schemaName(options.schema ?? fromUrl?.schema ?? DEFAULT_SCHEMA),
    migrate: options.migrate ?? fromUrl?.migrate ?? true,
    connections: within("connections", options.connections, 4, 1, 32),
    commandTimeoutMs: within("commandTimeoutMs", options.commandTimeoutMs, 5_000, 100, 60_000),
    rememberMs: within("rememberMs", options.rememberMs, HOUR_MS, 100, 168 * HOUR_MS),
  });
}

/** The engine for `postgres://…` and `postgresql://…`; see `urlOptions` for what may stand behind the question mark. */
export function fromUrl(url: string): Engine {
  return postgres({ url });
}

function driverOf(
  { pool, sql, pglite: database }: PostgresOptions,
  url: ReturnType<typeof urlOptions> | undefined,
): Driver {
  if (pool !== undefined) return pgByPool(pool);
  if (sql !== undefined) {
    if (typeof sql.options !== "object") throw new ConfigError("`sql` is not an instance of the package postgres");
    return postgresJs(sql);
  }
  if (database !== undefined) {
    if (typeof database.exec !== "function") throw new ConfigError("`pglite` is not an instance of PGlite");
    return pglite(database);
  }
  if (url === undefined) throw new ConfigError("postgres() takes one of url, pool, sql and pglite");
  return pgByUrl(url.settings);
}

/** At most 63 bytes, or PostgreSQL would cut it off. */
function schemaName(name: string): string {
  if (name !== "" && !name.includes("\0") && Buffer.byteLength(name) <= 63) return name;
  throw new ConfigError("the name of a PostgreSQL schema has 1 to 63 bytes");
}

function within(name: string, value: number | undefined, standard: number, least: number, most: number): number {
  const number = value ?? standard;
  if (Number.isFinite(number) && number >= least && number <= most) return number;
  throw new ConfigError(`${name} is a number between ${least} and ${most}`);
}
