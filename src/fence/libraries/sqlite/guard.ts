/** Guards a database of node:sqlite or better-sqlite3, on which a statement runs even after its transaction has ended. */
import { asOwner } from "./writes.ts";
import { intercept, intercepted, type Interceptor, originalOf, viewOf } from "../../transaction/scope/intercept.ts";
import { callerScopeOn, type Guard, type TransactionScope } from "../../transaction/scope/scope.ts";

type Rows = Required<Iterator<unknown>>;

interface SqliteDatabase {
  prepare(sql: string): { all(): unknown };
}

/** Whether `tx` is a database of node:sqlite or better-sqlite3 that has no open transaction. */
export function hasLeftTransaction(tx: unknown): boolean {
  const { isTransaction, inTransaction = isTransaction, applyChangeset } = Object(tx) as Record<string, unknown>;
  if (inTransaction === undefined && applyChangeset !== undefined) return canBegin(originalOf(tx as SqliteDatabase));
  return inTransaction === false;
}

/** node:sqlite has no `isTransaction` before Node.js 22.16, but BEGIN fails within a transaction. */
function canBegin(database: SqliteDatabase): boolean {
  try {
    database.prepare("BEGIN").all();
  } catch {
    return false;
  }
  // A COMMIT would fail while a writing statement is being read.
  database.prepare("ROLLBACK").all();
  return true;
}

/** SQLite would run a statement after the end of its transaction. One that bypasses `tx` can cause that end too. */
export function refuseOutsideTransaction(database: unknown, scope: TransactionScope): void {
  if (!scope.fate.isRolledBack && hasLeftTransaction(database)) scope.fate.noteEnd("unknown");
  scope.refuseAfterRollback();
}

export function guardSqlite(database: object, scope: TransactionScope): Guard {
  return { tx: sqliteView(database, scope), hasServer: false, finish: () => scope.streams.endAll(undefined) };
}

function sqliteView(database: object, scope: TransactionScope): object {
  function runIn(current: TransactionScope, sql: unknown, proceed: () => unknown): unknown {
    current.assertOpen(sql);
    refuseOutsideTransaction(database, current);
    try {
      return asOwner(database, proceed);
    } catch (error) {
      // RAISE(ROLLBACK), OR ROLLBACK and a full disk end the transaction. Later statements would commit separately.
      if (hasLeftTransaction(database)) current.fate.noteEnd("rolled back", error);
      throw error;
    }
  }
  const run: Interceptor = (proceed, [sql]) => runIn(scope, sql, proceed);
  const prepare: Interceptor = (proceed, [sql]) => {
    const statement = originalOf(runIn(scope, undefined, proceed) as object);
    // Programs cache prepared statements, so a later transaction on the database may use one too.
    const currentScope = (): TransactionScope => callerScopeOn(database) ?? scope;
    const runPrepared: Interceptor = (execute) => runIn(currentScope(), sql, execute);
    const iterate: Interceptor = (start, [first]) => {
      const owner = currentScope();
      const rows = runIn(owner, sql, start) as Rows;
      const reset = rows.return.bind(rows);
      // Until a writing statement is reset, no transaction on the connection can commit. A tag store, which receives a
      // template, has many statements.
      owner.streams.addEnding(Array.isArray(first) ? rows : statement, () => resetIfOpen(reset));
      // Helpers such as `toArray` would bypass a view.
      intercept(rows, "next", (step) => runIn(owner, sql, step));
      // A later transaction may be reading the same statement.
      intercept(rows, "return", (end) => (owner.isOpen ? end() : { done: true, value: undefined }));
      return rows;
    };
    return viewOf(statement, {
      ...intercepted(statement, ["run", "get", "all"], runPrepared),
      ...intercepted(statement, ["iterate"], iterate),
    });
  };
  return viewOf(database, {
    ...intercepted(database, ["exec", "pragma", "applyChangeset"], run),
    ...intercepted(database, ["prepare", "createTagStore"], prepare),
  });
}

function resetIfOpen(reset: () => unknown): void {
  try {
    reset();
  } catch {
    // Closing the database has finalized the statement.
  }
}
