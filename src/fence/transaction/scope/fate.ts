/** What has become of a transaction while its callback ran, and which error tells the caller so. */
import { ConfigError } from "../../../runtime/errors.ts";
import type { ErrorReader } from "./outcome.ts";

/** "unknown" means that a statement may have committed, rolled back, or done both. */
export type Ending = "rolled back" | "unknown";

export function endedByCallbackError(cause?: unknown): ConfigError {
  return new ConfigError(
    "the callback has ended its transaction, with a statement, a stored procedure or an error that it caught. " +
      "Return to commit, and throw to roll back.",
    cause === undefined ? undefined : { cause },
  );
}

export class Fate {
  /** Whether a `Watch` asks the server about the transaction. */
  isWatched = false;
  /** Whether the last statement has failed. On PostgreSQL, that turns the COMMIT into a rollback. */
  mayBeAborted = false;
  /**
   * Set if writes may have been committed before the library's COMMIT. The doubt is "provisional" if the
   * fence's mark can still prove a rollback, as after a procedure that has failed.
   */
  doubt: "provisional" | "final" | undefined;
  /** What has become of the library's COMMIT, if a guard sees it. */
  commit: "unsent" | "sent" | "refused" | undefined;
  /** The driver's error for the statement with which the database has rolled back, and the library's version of it. */
  #rollback: { readonly cause: unknown; reported?: unknown } | undefined;
  /** The errors of later statements. */
  readonly #consequences = new WeakSet<object>();
  readonly #errors: ErrorReader;

  constructor(errors: ErrorReader) {
    this.#errors = errors;
  }

  /** Whether the transaction has ended early or must not commit. The call must then reject. */
  get isRolledBack(): boolean {
    return this.#rollback !== undefined;
  }

  get rollbackError(): unknown {
    return this.#rollback && (this.#rollback.reported ?? this.#rollback.cause ?? endedByCallbackError());
  }

  /** Takes note that a statement has ended the transaction. `error` is that of the statement, if it failed. */
  noteEnd(ending: Ending, error?: unknown): void {
    if (ending === "unknown") {
      const isFirstFailure = error !== undefined && !this.isRolledBack && this.doubt === undefined;
      this.doubt = isFirstFailure ? "provisional" : "final";
    }
    this.#rollback ??= { cause: error };
  }

  /**
   * Returns the error for a statement that would begin or end a transaction. The call rejects even if the callback
   * catches it, because it would otherwise commit what the callback meant to roll back.
   */
  refuseControl(): ConfigError {
    const refusal = new ConfigError(
      "the statement was not sent, because a transaction's callback must not begin, commit or roll back a transaction. " +
        "On MySQL, DDL and LOCK TABLES commit too. Return to commit, throw to roll back, and run DDL outside it.",
    );
    if (this.isRolledBack) this.noteConsequence(refusal);
    this.noteEnd("rolled back", refusal);
    return refusal;
  }

  /** Takes note of the error that a statement has in the library. */
  noteFailure(error: unknown): void {
    this.mayBeAborted = true;
    const rollback = this.#rollback;
    if (rollback === undefined) return;
    if (this.#isRollbackError(error) && !this.#isConsequence(error)) rollback.reported = error;
    else this.noteConsequence(error);
  }

  noteConsequence(error: unknown): void {
    this.#consequences.add(Object(error) as object);
  }

  async observeCommit(send: () => unknown): Promise<unknown> {
    this.commit = "sent";
    try {
      return await send();
    } catch (error) {
      if (this.#errors.isRefusal(error)) this.commit = "refused";
      throw error;
    }
  }

  /** The caller decides on a retry by the error, so the rollback's own error replaces that of a later statement. */
  explain(error: unknown): unknown {
    return this.isRolledBack && this.#isConsequence(error) ? this.rollbackError : error;
  }

  assertNotRolledBack(): void {
    if (this.isRolledBack) throw this.rollbackError;
  }

  #isRollbackError(error: unknown): boolean {
    const cause = this.#rollback?.cause as { readonly message?: unknown } | undefined;
    if (cause === undefined) return false;
    // A driver's promise API can reject with a copy.
    return this.#errors.unwrap(error).some((each) => each === cause || each["message"] === cause.message);
  }

  #isConsequence(error: unknown): boolean {
    return this.#errors.unwrap(error).some((each) => this.#consequences.has(each));
  }
}
