/** The options of `fencedTransaction`. */
import type { AcquireOptions } from "../../core/locks/options.ts";
import type { SqlFence } from "../sql/fence.ts";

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
