/**
 * Every statement on a SQLite connection joins its open transaction, whose rollback would erase the write of another
 * request. The connection is therefore read-only during a transaction, except while a statement of its owner runs.
 */
import { ConfigError } from "../../../runtime/errors.ts";
import { callingEach, intercept, type Interceptor, originalOf } from "../../transaction/scope/intercept.ts";
import { descendFrom, descendsFrom, leave } from "../../transaction/scope/ancestors.ts";

interface Database {
  readonly isOpen?: boolean;
  readonly inTransaction?: boolean;
  exec(sql: string): unknown;
  unsafeMode?(isUnsafe: boolean): unknown;
  prepare(sql: string): object;
}

const readOnly = new WeakSet<object>();

/** Runs `transaction`, which begins and ends one on `database`. Only code that descends from it may write meanwhile. */
export async function reservingWrites(database: Database, transaction: () => Promise<void>): Promise<void> {
  const owner = {};
  const isOwner = (): boolean => descendsFrom(owner) || !readOnly.has(originalOf(database));
  // `query_only` would not stop a COMMIT or ROLLBACK, and these methods are of no use for reading.
  const refuse: Interceptor = (proceed) => {
    if (!isOwner()) throw foreignWriteError();
    return asOwner(database, proceed);
  };
  const explain: Interceptor = (proceed) => {
    if (isOwner()) return asOwner(database, proceed);
    try {
      return proceed();
    } catch (cause) {
      throw String(cause).includes("readonly database") ? foreignWriteError({ cause }) : cause;
    }
  };
  // A statement may be older than the adapter, and does not tell its database.
  const statements = Object.getPrototypeOf(database.prepare("SELECT 1")) as object;
  const remove = callingEach([
    ...interceptEach(database, ["exec", "applyChangeset"], refuse),
    ...interceptEach(statements, ["run", "get", "all"], explain),
  ]);
  try {
    setReadOnly(database, true);
    await descendFrom(owner, transaction);
  } finally {
    remove();
    leave(owner);
    setReadOnly(database, false);
  }
}

/** Lets the synchronous function `write` change `database`. */
export function asOwner<T>(database: object, write: () => T): T {
  if (!readOnly.has(originalOf(database))) return write();
  setReadOnly(database as Database, false);
  try {
    return write();
  } finally {
    setReadOnly(database as Database, true);
  }
}

/** better-sqlite3 refuses a ROLLBACK while an iterator is open. Later writes would then join the transaction. */
export function rollBack(database: Database): void {
  try {
    database.exec("ROLLBACK");
  } catch (error) {
    if (database.inTransaction !== true || database.unsafeMode === undefined) throw error;
    // Changing the mode expires prepared statements, so the open iterator can fail with SQLITE_ABORT_ROLLBACK.
    database.unsafeMode(true);
    try {
      database.exec("ROLLBACK");
    } finally {
      database.unsafeMode(false);
    }
  }
}

function setReadOnly(given: Database, isReadOnly: boolean): void {
  const database = originalOf(given);
  // SQLite applies this pragma when it is prepared. Running it would also abort the connection's open iterators.
  if (database.isOpen !== false) database.prepare(`PRAGMA query_only = ${isReadOnly}`);
  if (isReadOnly) readOnly.add(database);
  else readOnly.delete(database);
}

function interceptEach(target: object, methods: readonly string[], interceptor: Interceptor): (() => void)[] {
  return methods.filter((method) => method in target).map((method) => intercept(target, method, interceptor));
}

function foreignWriteError(options?: ErrorOptions): ConfigError {
  return new ConfigError(
    "the statement was refused, because another caller's transaction is open on this SQLite connection, and its " +
      "rollback would undo the write. Run the statement in the adapter's transaction(), which waits for its turn.",
    options,
  );
}
