/** node:sqlite and better-sqlite3, whose databases have nearly the same API. */
import { ConfigError } from "../../../runtime/errors.ts";
import { type Body, createAdapter, type SqlAdapter, type Values } from "../../adapters/adapter.ts";
import { commitOrRollBack } from "../../adapters/pooled.ts";
import type { Libraries, Library } from "../../transaction/library.ts";
import { callerScopeOn } from "../../transaction/scope/scope.ts";
import { guardSqlite, hasLeftTransaction } from "./guard.ts";
import { reservingWrites, rollBack } from "./writes.ts";

interface Database {
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: Values): unknown };
}

/** The end of the last transaction that was started on each SQLite connection. */
const sqliteQueues = new WeakMap<object, Promise<unknown>>();

export const sqlite: Library = {
  guard: (tx, scope) => ("exec" in tx && "loadExtension" in tx ? guardSqlite(tx, scope) : undefined),
  hasLeftTransaction,
};

export function sqliteAdapter<Tx extends Database>(libraries: Libraries, database: Tx): SqlAdapter<Tx> {
  if (typeof database?.prepare !== "function") throw new TypeError("the adapter requires a SQLite database");
  const execute = async (sql: string): Promise<unknown> =>
    sql === "ROLLBACK" ? rollBack(database) : database.exec(sql);
  const begin = async (body: Body<Tx>): Promise<unknown> => {
    // A transaction that a callback starts would have to wait for that callback's own.
    if (callerScopeOn(database)?.isOpen === true)
      throw new ConfigError("SQLite transactions cannot be nested. Pass all names to one call.");
    const run = (): Promise<void> =>
      reservingWrites(database, async () => {
        await execute("BEGIN IMMEDIATE");
        await commitOrRollBack(execute, () => body(database));
      });
    const turn = (sqliteQueues.get(database) ?? Promise.resolve()).then(run, run);
    sqliteQueues.set(database, turn);
    return await turn;
  };
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client: database,
    begin,
    query: (tx, text, values) => tx.prepare(text).all(...values),
  });
}
