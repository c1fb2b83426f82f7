/**
 * Tells the caller of a rejected transaction whether it may have been committed, because a retry would then apply it
 * twice.
 */

const NOTICE = "The transaction may have been committed, so check before retrying.";
const CONFLICT: ErrorPattern = {
  /** SQLSTATE class 40 except "completion unknown". */
  code: /^40(?!003)\w{3}$/,
  /** The second message is that of MariaDB's innodb_snapshot_isolation, whose SQLSTATE is generic. */
  message: /Deadlock found|Record has changed since last read/,
};
const VIOLATION: ErrorPattern = {
  /**
   * The SQLSTATE classes in which a deferred constraint or trigger fails, and the code of an aborted transaction. Errors
   * of the connection, the session and the server itself are absent, because those can follow the commit.
   */
  code: /^((0[9A]|2[0-37DF]|3[89BF]|4[245]|5[45]|P0)\w{3}|25P02)$/,
  message: /database is locked$|constraint failed/,
};
const MAX_CAUSES = 4;

type Fields = Readonly<Record<string, unknown>>;

/** An error matches if its code or its message does. */
interface ErrorPattern {
  readonly code: RegExp;
  readonly message: RegExp;
}

/** How a library's errors differ from those of the server. */
export interface ErrorForms {
  /** The property that holds the driver's error, if it is not `cause`. */
  readonly causeKey?: string;
  /** The property that holds the driver's code, if it is not `code`. */
  readonly codeKey?: string;
  /** Its own errors for a deadlock or a serialization failure. */
  readonly conflict?: ErrorPattern;
  /** Its own errors for any other statement that has had no effect. */
  readonly violation?: ErrorPattern;
  /** The message with which it refuses a statement because the callback has ended the transaction. */
  readonly afterCommit?: RegExp;
}

export class ErrorReader {
  readonly #causeKeys: readonly string[];
  readonly #codeKeys: readonly string[];
  readonly #conflicts: readonly ErrorPattern[];
  readonly #violations: readonly ErrorPattern[];
  readonly #afterCommit: readonly RegExp[];

  constructor(forms: readonly ErrorForms[]) {
    this.#causeKeys = [...forms.flatMap((form) => form.causeKey ?? []), "cause"];
    this.#codeKeys = ["sqlState", ...forms.flatMap((form) => form.codeKey ?? []), "code"];
    this.#conflicts = [CONFLICT, ...forms.flatMap((form) => form.conflict ?? [])];
    this.#violations = [VIOLATION, ...forms.flatMap((form) => form.violation ?? [])];
    this.#afterCommit = forms.flatMap((form) => form.afterCommit ?? []);
  }

  /** `error` and the errors that an ORM has wrapped in it. */
  unwrap(error: unknown, depth = 0): Fields[] {
    if (!error || depth > MAX_CAUSES) return [];
    return [error as Fields, ...this.unwrap(firstOf(error as Fields, this.#causeKeys), depth + 1)];
  }

  /** Whether PostgreSQL sent `error` without ending the session. */
  isPostgresError(error: unknown): boolean {
    return this.unwrap(error).some(({ severity }) => severity === "ERROR");
  }

  /** Whether the server has rolled the transaction back after a deadlock or a serialization failure. */
  isConflict(error: unknown): boolean {
    return this.#conflicts.some((pattern) => this.#matches(error, pattern));
  }

  /** Whether `error` proves that its statement had no effect. That statement may be the COMMIT, or one of a later hook. */
  isRefusal(error: unknown): boolean {
    return this.isConflict(error) || this.#violations.some((pattern) => this.#matches(error, pattern));
  }

  /** Whether PostgreSQL refused a statement because an earlier one had failed. */
  isAborted(error: unknown): boolean {
    return this.#matches(error, { code: /^25P02$/, message: /current transaction is aborted/ });
  }

  /** Whether PostgreSQL or SQLite reports that the transaction of a savepoint has ended. */
  isMissingSavepoint(error: unknown): boolean {
    const message = /no such savepoint|in transaction blocks|savepoint \S+ does not exist/;
    return this.#matches(error, { code: /^(25P01|3B001)$/, message });
  }

  isReadOnlyRefusal(error: unknown): boolean {
    return this.#matches(error, { code: /^25006$/, message: /in a READ ONLY transaction/ });
  }

  /** Whether a library refused a statement because the callback had ended the transaction. These errors have no code. */
  isAfterCommit(error: unknown): boolean {
    return this.#afterCommit.some((pattern) => pattern.test(String((error as Error | undefined)?.message)));
  }

  #matches(error: unknown, { code, message }: ErrorPattern): boolean {
    return this.unwrap(error).some(
      (each) => code.test(String(firstOf(each, this.#codeKeys))) || message.test(String(each["message"])),
    );
  }
}

function firstOf(fields: Fields, keys: readonly string[]): unknown {
  return keys.map((key) => fields[key]).find((value) => value !== undefined && value !== null);
}

/** Adds `mayHaveCommitted` and a sentence to `error`. Its class and code stay, because programs match on them. */
export function withCommitNotice(error: unknown): Error {
  const isMarkable = Object.isExtensible(error) && typeof (error as Error).message === "string";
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
