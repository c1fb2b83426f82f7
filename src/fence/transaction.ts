/** A lock, a database transaction and a fence, nested in the only order that is safe. */
import { tracingChannel } from "node:diagnostics_channel";
import { traced } from "../core/locks/channels.ts";
import type { HeldLock } from "../core/locks/held-lock.ts";
import type { LockManager } from "../core/locks/lock-manager.ts";
import { ACQUIRE_OPTIONS, type AcquireOptions } from "../core/locks/options.ts";
import { checkKnown } from "../config/known-options.ts";
import { ConfigError, LockLostError } from "../runtime/errors.ts";
import { checkResource } from "./mark.ts";
import { openRow, type SqlFence } from "./sql.ts";
import type { SqlQuery } from "./sql-statements.ts";

/** Return it from `transaction` unchanged. It carries the type of your transaction object to `query` and the callback. */
export interface TransactionResult<Tx> {
  // A method, so that a generic function, whose result TypeScript infers with `unknown`, is accepted too.
  transaction?(tx: Tx): void;
}

/** Enters the fence and runs the callback. Call it with the open transaction; commit if it resolves, and otherwise roll back. */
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
  /** The resource that the fence protects. Default: the lock name. */
  readonly resource?: string | undefined;
}

/** The event of `tracing:holdfast:transaction:*`, from the start of a fenced transaction to its commit or rollback. */
export interface TransactionEvent {
  readonly name: string;
  readonly resource: string;
  /** "memory", "redis" … */
  readonly engine: string;
  readonly token: bigint;
  /** Set from the `error` event. */
  error?: unknown;
}

const transacting = tracingChannel<unknown, TransactionEvent>("holdfast:transaction");
const OPTIONS = ["fence", "transaction", "query", "resource", ...ACQUIRE_OPTIONS.filter((name) => name !== "mode")];

/**
 * Acquires the exclusive lock `name`, begins a transaction, enters the fence, runs `callback`, checks that the lock is still
 * held, commits, and releases the lock. Resolves to the callback's result if the commit succeeded, even if the lock was lost
 * during the commit, because the fence has kept other holders out.
 * Errors: those of `locks.request`, `fence.enter`, `transaction` and the callback. On PostgreSQL and MariaDB it also rejects if
 * `query` runs outside the transaction, or an error that the callback caught has ended the transaction.
 * @example
 * import { DatabaseSync } from "node:sqlite";
 * import { fencedTransaction, sqlFence, type TransactionBody } from "holdfast/fence";
 *
 * const database = new DatabaseSync("app.db");
 * const fence = sqlFence("sqlite");
 * database.exec(fence.schema);
 * async function transaction(body: TransactionBody) {
 *   database.exec("BEGIN IMMEDIATE");
 *   try {
 *     const result = await body(database);
 *     database.exec("COMMIT");
 *     return result;
 *   } catch (error) {
 *     database.exec("ROLLBACK");
 *     throw error;
 *   }
 * }
 * await fencedTransaction(
 *   locks,
 *   "report",
 *   { fence, transaction, query: (tx, sql, values) => tx.prepare(sql).all(...values) },
 *   (tx) => tx.exec("CREATE TABLE IF NOT EXISTS report (text TEXT)"),
 * );
 */
export async function fencedTransaction<Tx, T>(
  locks: LockManager,
  name: string,
  options: FencedTransactionOptions<Tx>,
  callback: (tx: Tx, lock: HeldLock) => T,
): Promise<Awaited<T>> {
  checkArguments(options, callback);
  const { fence, transaction, query, resource = name, ...lockOptions } = options;
  if (resource !== name) checkResource(resource);

  const run = async (lock: HeldLock, tx: Tx): Promise<Awaited<T>> => {
    const inTransaction: SqlQuery = (sql, values) => query(tx, sql, values);
    const row = openRow(fence, inTransaction, resource, lock);
    const work = async (): Promise<Awaited<T>> => {
      await fence.enter(inTransaction, resource, lock);
      await row?.assertLocked();
      // The wait for a connection or for the row may have outlasted the lock.
      lock.assertHeld();
      const result = await callback(tx, lock);
      lock.assertHeld();
      // An error that the callback caught may have ended the transaction, and PostgreSQL answers its COMMIT without an error.
      await row?.assertLocked();
      return result;
    };
    const result = await (row?.whileHeld(() => lock.isHeld(), work) ?? work());
    lock.assertHeld();
    return result;
  };

  let committed: { readonly result: Awaited<T> } | undefined;
  try {
    return await locks.request(name, lockOptions, async (lock) => {
      const work = (): Promise<Awaited<T>> => commit(transaction, (tx) => run(lock, tx));
      const event = { name, resource, engine: locks.traits.engine, token: lock.token };
      committed = { result: await (transacting.hasSubscribers ? traced(transacting, event, work, () => {}) : work()) };
      return committed.result;
    });
  } catch (error) {
    // A caller that retried after this error would apply its changes twice.
    if (committed !== undefined && error instanceof LockLostError) return committed.result;
    throw error;
  }
}

/** `transaction` may call the body again, as after a serialization failure. Only the last call counts. */
async function commit<Tx, T>(
  transaction: FencedTransactionOptions<Tx>["transaction"],
  run: (tx: Tx) => Promise<T>,
): Promise<T> {
  let last: { readonly result: Promise<T>; isSettled: boolean } | undefined;
  await transaction(async (tx) => {
    const attempt = (last = { result: run(tx as unknown as Tx), isSettled: false as boolean });
    await attempt.result.finally(() => (attempt.isSettled = true));
    return {};
  });
  if (last?.isSettled !== true) throw new ConfigError("transaction must call its argument and await the result");
  // Rejects if `transaction` rolled back without rethrowing the error.
  return await last.result;
}

function checkArguments<Tx>(options: FencedTransactionOptions<Tx> | undefined, callback: unknown): void {
  if (typeof options?.fence?.enter !== "function") throw new TypeError("fence must be the result of sqlFence()");
  if (typeof options.transaction !== "function")
    throw new TypeError("transaction must be a function, such as (body) => db.transaction(body)");
  if (typeof options.query !== "function") throw new TypeError("query must be a function: (tx, sql, values) => rows");
  if (typeof callback !== "function") throw new TypeError("fencedTransaction requires a callback");
  checkKnown(options, OPTIONS);
}
