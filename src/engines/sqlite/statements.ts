/** The statements of statements.sql, prepared once for each connection. */
import { readFileSync } from "node:fs";
import type { DatabaseSync, StatementSync } from "node:sqlite";

const STATEMENTS = readFileSync(new URL("./statements.sql", import.meta.url), "utf8");

const TEXTS = new Map<string, string>();
for (const part of STATEMENTS.split(/^-- name: /m).slice(1)) {
  const end = part.indexOf("\n");
  TEXTS.set(part.slice(0, end).trim(), part.slice(end + 1).replace(/^--.*$/gm, ""));
}

export class Statements {
  readonly #database: DatabaseSync;
  readonly #prepared = new Map<string, StatementSync>();

  constructor(database: DatabaseSync) {
    this.#database = database;
  }

  /** Returns the named statement, which is prepared on first use. */
  get(name: string): StatementSync {
    const known = this.#prepared.get(name);
    if (known !== undefined) return known;
    const text = TEXTS.get(name);
    if (text === undefined) throw new Error(`statements.sql has no statement ${name}`);
    const statement = this.#database.prepare(text);
    this.#prepared.set(name, statement);
    return statement;
  }
}
