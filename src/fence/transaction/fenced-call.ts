/** A lock, a database transaction and a fence, nested in the only order that is safe. */
import { tracingChannel } from "node:diagnostics_channel";
import { traced } from "../../core/locks/channels.ts";
import type { HeldLock } from "../../core/locks/holds/held-lock.ts";
import type { LockManager } from "../../core/locks/manager/lock-manager.ts";
import { inByteOrder, type LockSet } from "../../core/locks/recipes/lock-set.ts";
import { ACQUIRE_OPTIONS, type AcquireOptions } from "../../core/locks/options.ts";
import { checkKnown } from "../../config/known-options.ts";
import { whenAborted } from "../../runtime/abort.ts";
import { ConfigError, LockLostError } from "../../runtime/errors.ts";
import { checkResource } from "../mark/mark.ts";
import { guardedTransaction, type Transaction, type TransactionAttempt } from "./guarded-transaction.ts";
import { originalOf } from "./scope/intercept.ts";
import { enclosingScopes } from "./scope/scope.ts";
import { hasLeftTransaction } from "../libraries/sqlite/guard.ts";
import { libraries, type LibraryTraits } from "./own-transaction.ts";
import { ignoreSessionErrors } from "../libraries/pg/session-errors.ts";
import { checkFence, openRow, type SqlFence, streamFlagOf } from "../sql/fence.ts";
import type { FenceRow } from "../sql/row.ts";
import type { SqlQuery } from "../sql/statements.ts";
import { ambientTransactionError, hasAmbientTransaction, isOpen, isSavepoint } from "./ambient.ts";
import { type Database, enclosingDatabases, refuseNesting } from "./nesting.ts";
import { isAfterCommit, isPostgresError, isRefusal, withCommitNotice } from "./scope/outcome.ts";
import { Seal } from "./seal.ts";
import { requestAll } from "./set.ts";

/**
 * Return it from `transaction` unchanged. It carries the type of your transaction object to `query` and the callback.
 */
export interface TransactionResult<Tx> {
  // A method, so that a generic function, whose result TypeScript infers with `unknown`, is accepted too.
  transaction?(tx: Tx): void;
}

/**
 * Enters the fence and runs the callback. Call it with the open transaction; commit if it resolves, and otherwise roll
 * back.
 */
export type TransactionBody = <Tx>(tx: Tx) => Promise<TransactionResult<Tx>>;

export interface FencedTransactionOptions<Tx> extends Omit<AcquireOptions, "mode"> {
  readonly fence: SqlFence;
  /**
   * Runs `body` in a transaction. For type inference, write it as an arrow function before `query`:
   * `(body) => db.transaction(body)`.
   */
  readonly transaction: (body: TransactionBody) => PromiseLike<TransactionResult<Tx>>;
  /** Runs one statement in `tx` and returns `rows`, `{ rows }` or `[rows, metadata]`. */
  readonly query: (tx: Tx, sql: string, values: (string | Buffer)[]) => unknown;
  /** The resource that the fence protects. Default: `lock.name`, which includes the prefix that a wrapper has added. */
  readonly resource?: string | undefined;
  /**
   * Allows the call inside another transaction on the same database. It then uses a second connection, and commits even
   * if the other rolls back. Default: false, so that such a call rejects with `ConfigError`.
   */
  readonly independent?: boolean | undefined;
}

/**
 * The event of `tracing:holdfast:transaction:*`, from the start of a fenced transaction to its commit or rollback. With
 * several locks it describes the first.
 */
export interface TransactionEvent {
  readonly name: string;
  readonly resource: string;
  /** "memory", "redis" …; "unknown" for a held lock or a wrapper without `traits`. */
  readonly engine: string;
  readonly token: bigint;
  /** Set from the `error` event. */
  error?: unknown;
}

const transacting = tracingChannel<unknown, TransactionEvent>("holdfast:transaction");
const DATABASE_OPTIONS = ["fence", "transaction", "query", "resource", "independent"];
const OPTIONS = [...DATABASE_OPTIONS, ...ACQUIRE_OPTIONS.filter((name) => name !== "mode")];

type Held = HeldLock | LockSet;
type Options = FencedTransactionOptions<unknown>;
type Callback = (tx: unknown, held: never) => unknown;

/** A lock, and the resource whose fence it enters. */
interface Entry {
  readonly lock: HeldLock;
  readonly resource: string;
}

/** One call of the body. `transaction` may make several, as after a serialization failure. */
interface BodyCall {
  readonly attempt: TransactionAttempt<unknown>;
  readonly query: SqlQuery;
  readonly row: FenceRow;
  state: "running" | "done" | "failed";
  /** The result or the error. */
  outcome?: unknown;
  /** Only for a library without a guard. */
  seal?: Seal;
  /** Whether the fence may have ended the session, so that the library reports only that its ROLLBACK has failed. */
  mayHaveEndedSession?: boolean;
}

/**
 * Like the form with one name, for a transfer: acquires all `names` as `acquireAll` does, and enters their fences in
 * that order in one transaction.
 */
export function fencedTransaction<Tx, T>(
  locks: LockManager,
  names: readonly string[],
  options: Omit<FencedTransactionOptions<Tx>, "resource">,
  callback: (tx: Tx, locks: LockSet) => T,
): Promise<Awaited<T>>;
/** Runs one of several transactions under a lock or a set that the caller holds. Does not release it. */
export function fencedTransaction<Tx, T, Lock extends HeldLock | LockSet>(
  lock: Lock,
  options: Pick<FencedTransactionOptions<Tx>, "fence" | "transaction" | "query" | "resource" | "independent">,
  callback: (tx: Tx, lock: Lock) => T,
): Promise<Awaited<T>>;
/**
 * Acquires the exclusive lock `name`, begins a transaction, enters the fence, runs `callback`, checks that the lock is
 * still held, commits, and releases the lock. Resolves to the callback's result if the commit succeeded, even if the
 * lock was lost during the commit, because the fence has kept other holders out. `tx` refuses statements after
 * the transaction has ended, so await them all in the callback. A lost lock rolls back without waiting for the callback.
 * Errors: `ConfigError` inside another transaction, for transaction control or MySQL DDL in the callback, and if a
 * savepoint fails concurrently with other statements;
 * those of `locks.request`, `fence.enter`, `transaction` and the callback. It also rejects if the transaction
 * has ended before the callback, as after a deadlock that the callback caught, and on PostgreSQL and MariaDB if `query`
 * runs outside the transaction. A call that rejects has committed nothing, unless the error has `mayHaveCommitted: true`:
 * then the outcome of the commit is unknown, a hook failed after it, or the callback ended the transaction.
 * @example
 * import { DatabaseSync } from "node:sqlite";
 * import { adapters, fencedTransaction, sqlFence } from "holdfast/fence";
 *
 * const database = new DatabaseSync("app.db");
 * const options = { fence: sqlFence("sqlite"), ...adapters.sqlite(database) };
 * database.exec(options.fence.schema);
 * await fencedTransaction(locks, "report", options, (tx) => tx.exec("CREATE TABLE IF NOT EXISTS report (text TEXT)"));
 */
export function fencedTransaction<Tx, T>(
  locks: LockManager,
  name: string,
  options: FencedTransactionOptions<Tx>,
  callback: (tx: Tx, lock: HeldLock) => T,
): Promise<Awaited<T>>;
export async function fencedTransaction(first: LockManager | Held, ...rest: unknown[]): Promise<unknown> {
  const isHeld = rest.length === 2 && typeof rest[1] === "function" && "assertHeld" in Object(first);
  const [name, options, callback] = (isHeld ? [undefined, ...rest] : rest) as [string | string[], Options, Callback];
  checkArguments(options, callback);
  checkKnown(options, isHeld ? DATABASE_OPTIONS : OPTIONS);
  const { fence: _fence, transaction: _transaction, query: _query, independent: _, resource, ...lockOptions } = options;
  if (resource !== undefined && resource !== name) checkResource(resource);
  if (resource !== undefined && (isHeld ? "locks" in first : Array.isArray(name)))
    throw new ConfigError("resource requires a single lock. With several, each name is a resource.");

  const locks = first as LockManager;
  const names = isHeld ? [] : Array.isArray(name) ? inByteOrder(name) : [name];
  const call = new FencedCall(options, callback);
  const run = async (held: Held): Promise<unknown> => {
    const entries = ("locks" in held ? held.locks : [held]).map((lock, index): Entry => ({
      lock,
      // The lock of a mock manager may have no name.
      resource: resource ?? (lock as Partial<HeldLock>).name ?? names[index] ?? "",
    }));
    const work = (): Promise<unknown> => call.run(held, entries);
    if (!transacting.hasSubscribers) return await work();
    const [{ lock, resource: key }] = entries as [Entry];
    const engine = (locks as Partial<LockManager>).traits?.engine ?? "unknown";
    return await traced(
      transacting,
      { name: names[0] ?? lock.name, resource: key, engine, token: lock.token },
      work,
      () => {},
    );
  };
  try {
    if (isHeld) return await run(first as Held);
    return await (Array.isArray(name)
      ? requestAll(locks, names, lockOptions, run)
      : locks.request(name, lockOptions, run));
  } catch (error) {
    // A caller that retried after this error would apply its changes twice.
    if (call.committed !== undefined && error instanceof LockLostError) return call.committed.result;
    throw call.mayHaveCommitted ? withCommitNotice(error) : error;
  }
}

/** The database's part of one call. */
class FencedCall {
  committed: { readonly result: unknown } | undefined;
  mayHaveCommitted = false;
  readonly #options: Options;
  readonly #callback: Callback;
  readonly #library: LibraryTraits;
  readonly #enclosing: readonly Database[] = [];
  #lastAttempt: Promise<unknown> | undefined;

  /** Throws if the caller is known to be in a transaction on the same database. */
  constructor(options: Options, callback: Callback) {
    this.#options = options;
    this.#callback = callback;
    this.#library = libraries.get(options.transaction) ?? { client: options.transaction };
    if (options.independent === true) return;
    this.#enclosing = enclosingDatabases();
    refuseNesting(this.#enclosing, this.#library);
    if (hasAmbientTransaction(this.#library.client)) throw ambientTransactionError();
  }

  /** A wrapper may repeat its request after an error. That must not apply the changes twice. */
  run(held: Held, entries: readonly Entry[]): Promise<unknown> {
    if (this.#lastAttempt === undefined || !this.mayHaveCommitted) this.#lastAttempt = this.#attempt(held, entries);
    return this.#lastAttempt;
  }

  async #attempt(held: Held, entries: readonly Entry[]): Promise<unknown> {
    const calls: BodyCall[] = [];
    try {
      const result = await this.#transaction(held, entries, calls);
      this.committed = { result };
      this.mayHaveCommitted = true;
      return result;
    } catch (error) {
      this.mayHaveCommitted ||= !(await this.#isRolledBack(calls, error));
      throw error;
    }
  }

  async #fenced(held: Held, entries: readonly Entry[], call: BodyCall): Promise<unknown> {
    for (const { lock, resource } of entries) await this.#options.fence.enter(call.query, resource, lock);
    // Another pool can lead to the same database.
    const database = { client: this.#library.client, id: await call.row.assertLocked() };
    refuseNesting(this.#enclosing, database);
    // The wait for a connection or for the row may have outlasted the lock.
    held.assertHeld();

    const loss = new AbortController();
    // A graceful shutdown also aborts the signal, but the lock stays held so that the work can finish.
    const noteAbort = (lock: HeldLock): void => {
      if (!lock.isHeld()) loss.abort(lock.signal.reason);
    };
    // The lock of a mock manager may have no signal.
    const listeners = entries.map(({ lock }) => lock.signal && whenAborted(lock.signal, () => noteAbort(lock)));
    try {
      const isGuarded = (await call.attempt.installGuard(database)) !== undefined;
      return await (isGuarded ? this.#runGuarded(held, call, loss.signal) : this.#runSealed(held, call, loss.signal));
    } finally {
      for (const stopListening of listeners) stopListening?.();
    }
  }

  async #runGuarded(held: Held, call: BodyCall, loss: AbortSignal): Promise<unknown> {
    try {
      return await this.#runCallback(held, call, loss);
    } catch (error) {
      if (await hasEndedUnnoticed(call)) this.mayHaveCommitted = true;
      // The callback can no longer restore the settings that it has changed, and MySQL does not roll them back.
      call.mayHaveEndedSession = loss.aborted && call.row.dialect === "mysql" && this.#library.canEndSession === true;
      const hasSession = !call.attempt.hasEnded;
      if (call.mayHaveEndedSession && hasSession) await Promise.allSettled([call.row.run("end-session")]);
      throw error;
    }
  }

  async #runSealed(held: Held, call: BodyCall, loss: AbortSignal): Promise<unknown> {
    const { canEndSession = false } = this.#library;
    const seal = new Seal(call.attempt, call.row, canEndSession);
    await seal.open();
    call.seal = seal;
    call.mayHaveEndedSession = canEndSession;
    await seal.restrictSession();
    held.assertHeld();
    // The connection must not return to the pool while the callback can still use it.
    if (!canEndSession) whenAborted(loss, () => seal.rollBackEarly());
    return await this.#runCallback(held, call, canEndSession ? loss : undefined);
  }

  async #runCallback(held: Held, { attempt, row }: BodyCall, interruption?: AbortSignal): Promise<unknown> {
    const result = await attempt.run((tx) => this.#callback(tx, held as never), interruption);
    held.assertHeld();
    // An error that the callback caught may have ended the transaction, and PostgreSQL answers its COMMIT without an
    // error.
    await row.assertLocked();
    return result;
  }

  /** Appends each call of the body to `calls`, and resolves to the result of the last. */
  async #transaction(held: Held, entries: readonly Entry[], calls: BodyCall[]): Promise<unknown> {
    const [{ lock, resource }] = entries as [Entry];
    const flags = entries.flatMap((entry) => streamFlagOf(this.#options.fence, entry.resource, entry.lock) ?? []);
    const outerScopes = enclosingScopes();
    const ending = this.#begin(async (attempt, query) => {
      const { tx } = attempt;
      // An ORM needs a round trip to begin a transaction, so one that it passes at once is older than this call.
      const isReused =
        (attempt.isImmediate && isOpen(tx)) || outerScopes.some((each) => each.isOpen && each.tx === originalOf(tx));
      if (isReused || isSavepoint(tx)) throw ambientTransactionError();
      const row = openRow(this.#options.fence, query, resource, lock);
      const call: BodyCall = { attempt, query, row, state: "running" };
      calls.push(call);
      try {
        const start = (): Promise<unknown> => this.#fenced(held, entries, call);
        call.outcome = await row.whileHeld(() => held.isHeld(), start, tx, flags);
        held.assertHeld();
        await call.seal?.close();
        call.state = "done";
      } catch (error) {
        await call.seal?.abandon();
        call.outcome = error;
        call.state = "failed";
        throw error;
      }
    });
    await ending.catch((error: unknown) => {
      const last = calls.at(-1);
      if (last?.state !== "failed" || last.mayHaveEndedSession !== true) throw error;
    });
    const last = calls.at(-1);
    // `transaction` has rolled back without rethrowing the error.
    if (last?.state === "failed") throw last.outcome;
    if (last?.state !== "done") {
      this.mayHaveCommitted ||= last !== undefined;
      throw new ConfigError(
        "transaction must call its argument and await the result, and the callback must not end the transaction",
      );
    }
    if (isOpen(last.attempt.tx)) {
      this.mayHaveCommitted = true;
      throw ambientTransactionError();
    }
    return last.outcome;
  }

  async #begin(body: (attempt: TransactionAttempt<unknown>, query: SqlQuery) => Promise<void>): Promise<void> {
    const { transaction, query } = this.#options;
    await guardedTransaction(transaction as Transaction<unknown>, async (attempt) => {
      const { tx } = attempt;
      // The fence may terminate this session. Drizzle keeps its client in `session`.
      ignoreSessionErrors((tx as { session?: { client?: unknown } } | undefined)?.session?.client ?? tx);
      await body(attempt, (sql, values) => query(tx, sql, values));
      return {};
    });
  }

  /** Whether none of `calls` can have been committed, given that `transaction` rejected with `error`. */
  async #isRolledBack(calls: readonly BodyCall[], error: unknown): Promise<boolean> {
    const last = calls.at(-1);
    if (last === undefined) return true;
    for (const { attempt, row } of calls) {
      const { doubt } = attempt.fate;
      if (doubt === "final" || (doubt === "provisional" && !(await this.#confirmRollback(row)))) return false;
    }
    if (calls.every(({ attempt }) => attempt.fate.commit === "unsent")) return true;
    const isUnknownFailure = last.state === "done" && !isRefusal(error);
    // A deferred trigger can raise any SQLSTATE.
    if (isUnknownFailure && !isPostgresError(error)) return false;
    // The body's own error may have any message.
    if (last.state !== "done" && error !== last.outcome && isAfterCommit(error)) return false;
    if (!isUnknownFailure && this.#library.isHookless === true) return true;
    for (const { state, row } of calls) if (state === "done" && !(await this.#confirmRollback(row))) return false;
    return true;
  }

  /** A hook that runs after the commit can fail with the same error as a COMMIT, so only the server can tell. */
  async #confirmRollback(row: FenceRow): Promise<boolean> {
    let isConfirmed = false;
    await this.#begin(async (_, query) => {
      isConfirmed = await row.wasRolledBack(query);
      // A commit would run the hooks again.
      throw new Error("Holdfast rolls back the transaction in which it checks the outcome of a failed commit");
    }).catch(() => {});
    return isConfirmed;
  }
}

/** Whether the transaction has ended in a way that its `Fate` does not know, as through a file of postgres.js. */
async function hasEndedUnnoticed({ attempt, row }: BodyCall): Promise<boolean> {
  if (attempt.fate.isWatched || attempt.fate.isRolledBack || attempt.hasEnded) return false;
  return hasLeftTransaction(attempt.tx) || (await row.hasEnded().catch(isAfterCommit));
}

function checkArguments(options: Options | undefined, callback: unknown): void {
  checkFence(options?.fence);
  if (typeof options?.transaction !== "function")
    throw new TypeError(
      "transaction must be a function. Spread an adapter into the options, such as ...adapters.pg(pool).",
    );
  if (typeof options.query !== "function") throw new TypeError("query must be a function: (tx, sql, values) => rows");
  if (options.independent !== undefined && typeof options.independent !== "boolean")
    throw new TypeError("independent must be true or false");
  if (typeof callback !== "function") throw new TypeError("fencedTransaction requires a callback");
}
