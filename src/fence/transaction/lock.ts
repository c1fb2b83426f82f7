/** A lock that the database releases when the caller's transaction ends. */
import { checkKnown } from "../../config/known-options.ts";
import { describe } from "../../core/locks/options.ts";
import { inByteOrder } from "../../core/locks/recipes/lock-set.ts";
import { systemClock } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { checkResource } from "../mark/mark.ts";
import { checkFence, openRow, type SqlFence } from "../sql/fence.ts";
import { MAX_TIMEOUT_MS } from "../sql/row.ts";
import type { SqlQuery } from "../sql/statements.ts";

export interface TransactionLockOptions {
  /**
   * Fails with the server's lock timeout error after this many milliseconds, rounded up to seconds on MySQL and
   * MariaDB. A shorter timeout of the session still applies, and SQLite uses only its busy timeout. Default: twice the
   * fence's `stallTimeoutMs`, or 60,000. Range: 0 to 86,400,000, or `Infinity`.
   */
  waitMs?: number | undefined;
}

/**
 * Locks one or several resources until the transaction of `query` commits or rolls back. Call it before the first read.
 * Several are locked in a fixed order, and share `waitMs`. It needs no lock manager, and excludes other calls of this
 * function, `fence.enter` and `fencedTransaction`, but not locks of a manager. On PostgreSQL, a waiter terminates a
 * holder that has been idle for the fence's `stallTimeoutMs` (default: 30,000).
 * Errors: `ConfigError`, also outside a transaction; the error of `query`. If the transaction's snapshot is older than
 * the last holder's commit, the server's serialization failure, or on MySQL and MariaDB a `HoldfastError` with the code
 * `STALE_SNAPSHOT` and the `sqlState` "40001". Roll back in each case, and retry after those two.
 * @example
 * import { DatabaseSync } from "node:sqlite";
 * import { lockForTransaction, sqlFence } from "holdfast/fence";
 *
 * const database = new DatabaseSync("app.db");
 * const fence = sqlFence("sqlite");
 * database.exec(fence.schema);
 * database.exec("BEGIN IMMEDIATE");
 * await lockForTransaction(fence, (sql, values) => database.prepare(sql).all(...values), "report");
 * database.exec("COMMIT");
 */
export async function lockForTransaction(
  fence: SqlFence,
  query: SqlQuery,
  resources: string | readonly string[],
  options: TransactionLockOptions = {},
): Promise<void> {
  checkFence(fence);
  checkKnown(options, ["waitMs"]);
  const { waitMs } = options;
  const isValid = typeof waitMs === "number" && waitMs >= 0 && (waitMs <= MAX_TIMEOUT_MS || waitMs === Infinity);
  if (waitMs !== undefined && !isValid)
    throw new ConfigError(`waitMs must be between 0 and ${MAX_TIMEOUT_MS}, or Infinity; received ${describe(waitMs)}`);
  if (typeof query !== "function") throw new TypeError("query must be a function: (sql, values) => rows");
  const names = [resources].flat();
  for (const name of names) checkResource(name);
  const rows = inByteOrder(names).map((name) => openRow(fence, query, name));
  const untilMs = systemClock.monotonicMs() + (waitMs ?? 0);
  for (const row of rows) await row.lock(waitMs && Math.max(0, untilMs - systemClock.monotonicMs()));
  for (const row of rows) await row.assertLatestSnapshot();
}
