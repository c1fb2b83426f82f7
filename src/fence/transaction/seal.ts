/**
 * Has the server keep a callback within its transaction, for a library that no guard applies to. It sends only SQL.
 * internals/design/fence.md gives the reasons for each step.
 */
import { readId } from "../sql/result.ts";
import type { FenceRow } from "../sql/row.ts";
import type { TransactionAttempt } from "./guarded-transaction.ts";
import { endedByCallbackError } from "./scope/fate.ts";
import type { ErrorReader } from "./scope/outcome.ts";

const MAX_TERMINATIONS = 10;
let nextId = 0;

export class Seal {
  readonly #attempt: TransactionAttempt<unknown>;
  readonly #row: FenceRow;
  readonly #errors: ErrorReader;
  readonly #canEndSession: boolean;
  #id = nextId++;
  /** The statements that restore the settings of a MySQL session. */
  #restoring: readonly string[] = [];
  #hadAutocommit = false;
  #earlyRollback: Promise<void> | undefined;
  /** MySQL's rollback has failed, so `abandon` repeats it when the callback no longer occupies the connection. */
  #mustStopAgain = false;

  /** `canEndSession` says whether the library and its pool are known to survive the end of a session. */
  constructor(attempt: TransactionAttempt<unknown>, row: FenceRow, canEndSession: boolean) {
    this.#attempt = attempt;
    this.#row = row;
    this.#errors = attempt.libraries.errors;
    this.#canEndSession = canEndSession;
  }

  /** Sets the savepoint, which ends with the transaction. */
  async open(): Promise<void> {
    await this.#send("set-seal");
  }

  /** On MySQL, keeps the statements after an early end of the transaction from committing. */
  async restrictSession(): Promise<void> {
    if (this.#row.dialect !== "mysql" || this.#attempt.fate.isWatched) return;
    this.#restoring = ["stay-connected", "allow-writes"];
    this.#hadAutocommit = readId(await this.#send("autocommit")) !== 0n;
    for (const statement of ["disconnect-at-end", "forbid-later-writes", "autocommit-off"]) await this.#send(statement);
  }

  /** Rejects unless the transaction is still the same. On MySQL, restoring autocommit also commits it. */
  async close(): Promise<void> {
    await this.#send("release-seal").catch((error: unknown) => Promise.reject(endedByCallbackError(error)));
    for (const statement of this.#restoring) await this.#send(statement);
    if (!this.#hadAutocommit) return;
    this.#attempt.fate.doubt ??= "provisional";
    await this.#send("autocommit-on");
  }

  /** Frees the transaction's rows while the callback keeps its connection. Call `abandon` when it has settled. */
  rollBackEarly(): void {
    this.#earlyRollback = this.#row.dialect === "mysql" ? this.#stopMysql("together") : this.#replaceTransaction();
  }

  /** Finds out whether the transaction has ended, and keeps surviving branches from writing. Never rejects. */
  async abandon(): Promise<void> {
    if (this.#row.dialect === "mysql") {
      await (this.#earlyRollback ?? this.#stopMysql("together"));
      if (this.#mustStopAgain) await this.#stopMysql("in turn");
      for (const statement of this.#restoring) await this.#try(statement);
      return;
    }
    await this.#earlyRollback;
    if (this.#row.dialect === "postgres" && this.#canEndSession) await this.#endPostgresSession();
    else await this.#checkTransaction();
    if (this.#row.dialect === "postgres") await this.#try("abort");
  }

  /** If the steps are queued together, the callback cannot commit between the check and the rollback. */
  async #stopMysql(pace: "together" | "in turn"): Promise<void> {
    const { fate } = this.#attempt;
    const steps = [
      () => this.#checkTransaction(),
      () => (fate.isWatched ? undefined : this.#try("try-write")),
      // `close` may already have allowed them.
      () => (fate.isWatched ? undefined : this.#try("forbid-later-writes")),
      () => this.#try("roll-back"),
    ];
    const outcomes: unknown[] = [];
    for (const step of steps) outcomes.push(pace === "together" ? step() : await step());
    const [isSame, writeFailure, , rollbackFailure] = await Promise.all(outcomes);
    // A deadlock leaves the session writable, so a commit may have stored later writes without the fence's mark.
    if (!isSame && this.#errors.isReadOnlyRefusal(writeFailure)) fate.doubt = "final";
    const hasRolledBack = rollbackFailure === undefined;
    // A library can refuse a statement while another runs, whether that is one of these or of the callback.
    this.#mustStopAgain = !hasRolledBack && !fate.isWatched;
    if (this.#mustStopAgain && pace === "together") return await this.#stopMysql("in turn");
    if (this.#mustStopAgain) fate.doubt ??= "provisional";
    if (hasRolledBack && this.#hadAutocommit) await this.#try("autocommit-on");
    // It would commit a transaction that is still open.
    if (!this.#mustStopAgain) await this.#try("begin-read-only");
    if (this.#canEndSession) await this.#try("end-session");
  }

  async #replaceTransaction(): Promise<void> {
    if (this.#row.dialect === "sqlite") return;
    // A library may let the callback commit between the steps, so the server must confirm the rollback.
    this.#attempt.fate.doubt ??= "provisional";
    const steps = ["roll-back-and-begin", "set-seal"];
    // Queued together, so that the callback cannot end either transaction unnoticed.
    const check = this.#checkTransaction();
    // The new seal has another name, so that the check cannot find it if a library lets the steps overtake the check.
    const oldId = this.#id;
    this.#id = nextId++;
    const [isSame, failure] = await Promise.all([check, ...steps.map((step) => this.#try(step))]);
    // The new seal stands for the old one only if the check has found that.
    if (!isSame || failure !== undefined) this.#id = oldId;
    // A library can refuse a statement while another runs.
    if (isSame && failure !== undefined) for (const step of steps) await this.#try(step);
    await this.#try("abort");
  }

  /** Another branch can abort or end the transaction after each check. */
  async #endPostgresSession(): Promise<void> {
    for (let attempt = 0; attempt < MAX_TERMINATIONS; attempt++) {
      const isOpen = await this.#checkTransaction();
      if (!isOpen) await this.#try("roll-back-and-begin");
      const failure = await this.#try(isOpen ? "end-session-in-transaction" : "end-session");
      if (failure !== undefined && !this.#errors.isAborted(failure)) return;
    }
  }

  /** Resolves to whether the transaction is still the same. Otherwise its outcome is in doubt. */
  async #checkTransaction(): Promise<boolean> {
    const { fate } = this.#attempt;
    const failure = await this.#try("roll-back-to-seal");
    if (failure === undefined || fate.isWatched) return failure === undefined;
    // Only on MySQL do the statements after the end not commit, so only there does a rollback prove anything.
    const hasEnded = this.#errors.isMissingSavepoint(failure) || this.#errors.isAfterCommit(failure);
    if (hasEnded && this.#row.dialect !== "mysql") fate.doubt = "final";
    else fate.doubt ??= "provisional";
    return false;
  }

  async #send(statement: string): Promise<unknown> {
    // The connection may already belong to another caller.
    if (this.#attempt.hasEnded) throw endedByCallbackError();
    return await this.#row.run(statement, { id: this.#id });
  }

  /** Resolves to the statement's error, if it has one. */
  async #try(statement: string): Promise<unknown> {
    const [outcome] = await Promise.allSettled([this.#send(statement)]);
    return outcome.status === "rejected" ? outcome.reason : undefined;
  }
}
