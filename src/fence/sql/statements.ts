/** The statements of the SQL fence, written for one dialect, table and style of placeholders. */
import { readFileSync } from "node:fs";
import { ConfigError } from "../../runtime/errors.ts";

export type SqlDialect = "postgres" | "mysql" | "mariadb" | "sqlite";

/** Runs one statement in the caller's transaction and returns `rows`, `{ rows }` or `[rows, metadata]`. */
export type SqlQuery = (sql: string, values: (string | Buffer)[]) => unknown;

/**
 * The values for `:name` and `{name}`. The latter become part of the text, so they must never come from a user's
 * string.
 */
export type Arguments = Readonly<Record<string, string | number | bigint | Buffer | undefined>>;

interface Statement {
  readonly sql: string;
  /** The names of its parameters, in the order of the placeholders. */
  readonly names: readonly string[];
}

const PLAIN_TABLE = /^[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?$/;
const MYSQL = readFileSync(new URL("./mysql.sql", import.meta.url), "utf8");
const TEXTS: Readonly<Record<SqlDialect, string>> = {
  postgres: readFileSync(new URL("./postgres.sql", import.meta.url), "utf8"),
  mysql: MYSQL,
  mariadb: MYSQL,
  sqlite: readFileSync(new URL("./sqlite.sql", import.meta.url), "utf8"),
};

export class Statements {
  readonly dialect: Exclude<SqlDialect, "mariadb">;
  readonly table: string;
  readonly #isNumbered: boolean;
  readonly #statements = new Map<string, Statement>();

  constructor(dialect: SqlDialect, table = "holdfast_fence", placeholders?: string) {
    if (!PLAIN_TABLE.test(table))
      throw new ConfigError(
        `table must have the form table or schema.table, without quotes; received ${JSON.stringify(table)}`,
      );
    const style = placeholders ?? (dialect === "postgres" ? "$1" : "?");
    if (style !== "?" && style !== "$1") throw new ConfigError('placeholders must be "?" or "$1"');
    if (!Object.hasOwn(TEXTS, dialect))
      throw new ConfigError(`dialect must be one of ${Object.keys(TEXTS).join(", ")}`);
    this.dialect = dialect === "mariadb" ? "mysql" : dialect;
    this.table = table;
    this.#isNumbered = style === "$1";
  }

  /** One section of the dialect's file, without comments. */
  text(name: string): string {
    const sections = TEXTS[this.dialect].split(/^-- name: /m);
    const section = sections.find((each) => each.startsWith(`${name}\n`)) ?? "";
    const lines = section.slice(name.length).split("\n");
    return lines
      .map((line) => line.replace(/\s*--.*$/, ""))
      .filter((line) => line !== "")
      .join("\n")
      .replaceAll("holdfast_fence", this.table)
      .replaceAll("{keys}", () => this.text("keys"));
  }

  /** The text of a statement that has no placeholders. */
  format(name: string, values: Arguments): string {
    return this.run((sql) => sql, name, values) as string;
  }

  /** Returns what `query` returns. */
  run(query: SqlQuery, name: string, values: Arguments): unknown {
    const statement = this.#statements.get(name) ?? prepare(this.text(name), this.#isNumbered);
    this.#statements.set(name, statement);
    return query(
      statement.sql.replaceAll(/\{(\w+)\}/g, (_, key: string) => String(values[key])),
      statement.names.map((key) => values[key]).map((value) => (Buffer.isBuffer(value) ? value : String(value))),
    );
  }
}

/** Writes `:name` as the driver requires: `$1` may be used twice, whereas each `?` has its own value. */
function prepare(text: string, isNumbered: boolean): Statement {
  const names: string[] = [];
  const sql = text
    // An ORM may rewrite dollar quotes.
    .replace(/\$\$(.*)\$\$/s, (_, body: string) => `'${body.replaceAll("'", "''")}'`)
    .replaceAll(/:(name|counter|epoch|token)\b/g, (_, name: string) => {
      if (!isNumbered || !names.includes(name)) names.push(name);
      return isNumbered ? `$${names.indexOf(name) + 1}` : "?";
    });
  return { sql, names };
}
