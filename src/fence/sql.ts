/**
 * A fence inside the caller's transaction. `enter` locks a row until the transaction ends, so no other holder can enter
 * between the check and the commit.
 */
import { readFileSync } from "node:fs";
import { ConfigError, StaleTokenError } from "../runtime/errors.ts";
import { warnUnknown } from "../config/known-options.ts";
import { checkEpoch, checkResource, type FenceOptions, type Fencing, isStale, type Mark, markOf } from "./mark.ts";
import { readMark } from "./sql-result.ts";

export type SqlDialect = "postgres" | "mysql" | "mariadb" | "sqlite";

/** Runs one statement in the caller's transaction and returns `rows`, `{ rows }` or `[rows, metadata]`. */
export type SqlQuery = (sql: string, values: (string | Buffer)[]) => unknown;

export interface SqlFenceOptions extends FenceOptions {
  /** The fence's table, `schema.table` or `table`. Default "holdfast_fence". */
  table?: string | undefined;
  /** The style of parameters in statements. Knex requires "?". Default: "$1" for PostgreSQL, otherwise "?". */
  placeholders?: "?" | "$1" | undefined;
}

export interface SqlFence {
  /** A `CREATE TABLE IF NOT EXISTS` statement for your migrations. */
  readonly schema: string;
  /**
   * Call it first in the transaction, before any read. `resource` has 1 to 512 bytes and is often the lock name. Rejects
   * with `StaleTokenError`, with `ConfigError` if the result of `query` is not recognized, or with the error of `query`;
   * roll back in each case. Costs one statement, or two on MySQL and MariaDB. On SQLite, start the transaction with `BEGIN
   * IMMEDIATE`.
   */
  enter(query: SqlQuery, resource: string, fencing: Fencing): Promise<void>;
  /** Like `enter`, for synchronous drivers such as node:sqlite and better-sqlite3. */
  enterSync(query: SqlQuery, resource: string, fencing: Fencing): void;
}

const PLAIN_TABLE = /^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?$/;

interface Statement {
  readonly sql: string;
  /** The names of its arguments, in the order of the placeholders. */
  readonly names: readonly string[];
}

class RowFence implements SqlFence {
  readonly schema: string;
  readonly #enter: Statement;
  readonly #seen: Statement;
  readonly #epoch: number;

  constructor(dialect: SqlDialect, { table = "holdfast_fence", epoch = 0, placeholders }: SqlFenceOptions) {
    if (!PLAIN_TABLE.test(table))
      throw new ConfigError(
        `table must have the form table or schema.table, without quotes; received ${JSON.stringify(table)}`,
      );
    const style: unknown = placeholders ?? (dialect === "postgres" ? "$1" : "?");
    if (style !== "?" && style !== "$1") throw new ConfigError('placeholders must be "?" or "$1"');
    const statements = readStatements(dialect, table, style === "$1");
    this.schema = statements("schema").sql;
    this.#enter = statements("enter");
    this.#seen = statements("seen");
    this.#epoch = checkEpoch(epoch);
  }

  async enter(query: SqlQuery, resource: string, fencing: Fencing): Promise<void> {
    const mark = markOf(fencing, this.#epoch);
    const values = argumentsOf(resource, mark);
    const rows = await run(query, this.#enter, values);
    if (isSame(mark, readMark(rows))) return;
    decide(resource, mark, await run(query, this.#seen, values));
  }

  enterSync(query: SqlQuery, resource: string, fencing: Fencing): void {
    const mark = markOf(fencing, this.#epoch);
    const values = argumentsOf(resource, mark);
    const rows = run(query, this.#enter, values);
    if (rows instanceof Promise) {
      rows.catch(() => {});
      throw new ConfigError("this driver is asynchronous. Use await enter() instead of enterSync().");
    }
    if (isSame(mark, readMark(rows))) return;
    decide(resource, mark, run(query, this.#seen, values));
  }
}

function argumentsOf(resource: string, { epoch, token }: Mark): Record<string, string | Buffer> {
  checkResource(resource);
  return { name: Buffer.from(resource), epoch: String(epoch), token: String(token) };
}

function run(query: SqlQuery, { sql, names }: Statement, values: Record<string, string | Buffer>): unknown {
  return query(
    sql,
    names.map((name) => values[name] ?? ""),
  );
}

function isSame(mark: Mark, seen: Mark | undefined): boolean {
  return seen?.epoch === mark.epoch && seen.token === mark.token;
}

/** Fails closed: the holder is admitted only if the database returned its own mark. */
function decide(resource: string, mark: Mark, result: unknown): void {
  const seen = readMark(result);
  if (isSame(mark, seen)) return;
  if (seen !== undefined && isStale(mark, seen)) throw new StaleTokenError(resource, mark.token, seen.token);
  throw new ConfigError(
    "the fence could not read back its row. query must run the statement in the current transaction and return rows, { rows } or [rows, metadata].",
  );
}

const MYSQL = readFileSync(new URL("./sql/mysql.sql", import.meta.url), "utf8");
const TEXTS: Readonly<Record<SqlDialect, string>> = {
  postgres: readFileSync(new URL("./sql/postgres.sql", import.meta.url), "utf8"),
  mysql: MYSQL,
  mariadb: MYSQL,
  sqlite: readFileSync(new URL("./sql/sqlite.sql", import.meta.url), "utf8"),
};

/** The statements of a dialect, with its placeholders. */
function readStatements(dialect: SqlDialect, table: string, numbered: boolean): (name: string) => Statement {
  if (!Object.hasOwn(TEXTS, dialect)) {
    throw new ConfigError(`dialect must be one of ${Object.keys(TEXTS).join(", ")}`);
  }
  const sections = TEXTS[dialect].split(/^-- name: /m).slice(1);
  return (name) => {
    const section = sections.find((each) => each.startsWith(`${name}\n`)) ?? "";
    const lines = section.slice(name.length).split("\n");
    const sql = lines.map((line) => line.replace(/\s*--.*$/, "")).filter((line) => line !== "");
    return prepared(sql.join("\n").replaceAll("holdfast_fence", table), numbered);
  };
}

/** `:name` as the driver wants it: `$1` may be used twice, `?` stands for one value each. */
function prepared(sql: string, numbered: boolean): Statement {
  const names: string[] = [];
  const withPlaceholders = sql.replaceAll(/:(name|epoch|token)\b/g, (_, name: string) => {
    if (!numbered) return names.push(name) > 0 ? "?" : "";
    if (!names.includes(name)) names.push(name);
    return `$${names.indexOf(name) + 1}`;
  });
  return { sql: withPlaceholders, names };
}

/**
 * Creates a fence that stores its marks in the database it protects.
 * @example
 * import { DatabaseSync } from "node:sqlite";
 * import { sqlFence } from "holdfast/fence";
 *
 * const database = new DatabaseSync("app.db");
 * const fence = sqlFence("sqlite");
 * database.exec(fence.schema);
 * await locks.request("report", (lock) => {
 *   database.exec("BEGIN IMMEDIATE");
 *   fence.enterSync((sql, values) => database.prepare(sql).all(...values), "report", lock);
 *   database.exec("COMMIT");
 * });
 */
export function sqlFence(dialect: SqlDialect, options: SqlFenceOptions = {}): SqlFence {
  warnUnknown(options, ["table", "epoch", "placeholders"], "sqlFence");
  return new RowFence(dialect, options);
}
