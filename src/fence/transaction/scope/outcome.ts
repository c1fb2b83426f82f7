/**
 * Tells the caller of a rejected transaction whether it may have been committed, because a retry would then apply it
 * twice.
 */

const NOTICE = "The transaction may have been committed, so check before retrying.";
/** SQLSTATE class 40 except "completion unknown", and Prisma's code for that class. */
const CONFLICT = /^(40(?!003)\w{3}|P2034)$/;
/**
 * The SQLSTATE classes in which a deferred constraint or trigger fails, the code of an aborted transaction, and
 * Prisma's codes for constraints. Errors of
 * the connection, the session and the server itself are absent, because those can follow the commit.
 */
const VIOLATION = /^((0[9A]|2[0-37DF]|3[89BF]|4[245]|5[45]|P0)\w{3}|25P02|P200[234])$/;
const MAX_CAUSES = 4;

type Field = "code" | "sqlState" | "originalCode" | "severity" | "message" | "cause" | "original" | "driverError";
type Fields = Partial<Record<Field, unknown>> | null | undefined;

/** `error` and the errors that an ORM has wrapped in it. */
export function unwrap(error: unknown, depth = 0): NonNullable<Fields>[] {
  const fields = error as Fields;
  return !fields || depth > MAX_CAUSES
    ? []
    : [fields, ...unwrap(fields.original ?? fields.driverError ?? fields.cause, depth + 1)];
}

/** Prisma's driver adapters keep the driver's code in `originalCode`. */
function matches(error: unknown, code: RegExp, message: RegExp): boolean {
  return unwrap(error).some(
    (each) => code.test(String(each.sqlState ?? each.originalCode ?? each.code)) || message.test(String(each.message)),
  );
}

/** Whether PostgreSQL sent `error` without ending the session. */
export function isPostgresError(error: unknown): boolean {
  return unwrap(error).some(({ severity }) => severity === "ERROR");
}

/** Whether the server has rolled the transaction back after a deadlock or a serialization failure. */
export function isConflict(error: unknown): boolean {
  // The second message is that of MariaDB's innodb_snapshot_isolation, whose SQLSTATE is generic.
  return matches(error, CONFLICT, /Deadlock found|Record has changed since last read|^TransactionWriteConflict$/);
}

/**
 * Whether `error` proves that its statement had no effect. That statement may be the COMMIT, or one of a later hook.
 */
export function isRefusal(error: unknown): boolean {
  return isConflict(error) || matches(error, VIOLATION, /database is locked$|constraint failed|expired transaction/);
}

/** Whether PostgreSQL refused a statement because an earlier one had failed. */
export function isAborted(error: unknown): boolean {
  return matches(error, /^25P02$/, /current transaction is aborted/);
}

/** Whether PostgreSQL or SQLite reports that the transaction of a savepoint has ended. */
export function isMissingSavepoint(error: unknown): boolean {
  return matches(error, /^(25P01|3B001)$/, /no such savepoint|in transaction blocks|savepoint \S+ does not exist/);
}

export function isReadOnlyRefusal(error: unknown): boolean {
  return matches(error, /^25006$/, /in a READ ONLY transaction/);
}

/** Whether a library refused a statement because the callback had ended the transaction. These errors have no code. */
export function isAfterCommit(error: unknown): boolean {
  return /^COMMIT\b|already (complete|committed)|commit has been called/.test(String((error as Fields)?.message));
}

/** Adds `mayHaveCommitted` and a sentence to `error`. Its class and code stay, because programs match on them. */
export function withCommitNotice(error: unknown): Error {
  const isMarkable = Object.isExtensible(error) && typeof (error as Fields)?.message === "string";
  const marked = isMarkable ? (error as Error) : new Error(String(error), { cause: error });
  if ("mayHaveCommitted" in marked) return marked;
  const message = `${marked.message.replace(/\.$/, "")}. ${NOTICE}`;
  Reflect.set(
    marked,
    "stack",
    marked.stack?.replace(marked.message, () => message),
  );
  Reflect.defineProperty(marked, "message", { value: message, configurable: true, writable: true });
  return Object.assign(marked, { mayHaveCommitted: true });
}
