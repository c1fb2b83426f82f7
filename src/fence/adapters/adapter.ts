/** What all adapters share: the `transaction` and `query` options of `fencedTransaction`, and the checks of arguments. */
import { ConfigError } from "../../runtime/errors.ts";
import type { Libraries } from "../transaction/library.ts";
import { type AdapterParts, adapterTraits, ownTransaction } from "../transaction/own-transaction.ts";

export type Values = (string | Buffer)[];
export type Body<Tx> = (tx: Tx) => Promise<unknown>;

export interface Queryable {
  query(sql: string, values?: Values): PromiseLike<unknown>;
}

/** Spread it into the options of `fencedTransaction`. */
export interface SqlAdapter<Tx> {
  /**
   * Runs `body` in a new transaction. Commits if it resolves, and otherwise rolls back. `tx` ends with it. The error has
   * `mayHaveCommitted: true` if the outcome of the commit is unknown, or a stored procedure ended the transaction.
   */
  readonly transaction: <T>(body: (tx: Tx) => Promise<T>) => Promise<T>;
  /** Runs a statement of the fence in `tx`. */
  readonly query: (tx: Tx, sql: string, values: (string | Buffer)[]) => unknown;
}

export function createAdapter<Tx>(libraries: Libraries, parts: AdapterParts<Tx>): SqlAdapter<Tx> {
  const transaction: SqlAdapter<Tx>["transaction"] = (body) => ownTransaction(libraries, parts, body);
  adapterTraits.set(transaction, parts);
  return { transaction, query: parts.query };
}

/**
 * On a transaction object, libraries would create a savepoint, and the lock would be released before the real commit.
 */
export function checkClient(libraries: Libraries, given: unknown, member: string, expected: string): void {
  const db = Object(given) as Record<string, unknown>;
  const isTransaction = libraries.test("isTransaction", db);
  // The transactions of the other libraries lack `member`.
  if (isTransaction || db[member] === undefined)
    throw new TypeError(`the adapter requires ${expected}${isTransaction ? "; received a transaction" : ""}`);
}

export function sharedSessionError(library: string): TypeError {
  return new TypeError(
    `the ${library} adapter requires a pool; received a single connection, on which a transaction ` +
      "would commit and roll back the changes of other requests",
  );
}

/** For a library that takes a string where the others take options. Throws `ConfigError`. */
export function checkText(given: unknown, example: string): void {
  if (given === undefined || typeof given === "string") return;
  throw new ConfigError(`this adapter takes a string such as "${example}" instead of options`);
}
