/** An adapter's `transaction`. Called directly, it gives the guarantee of `fencedTransaction` without a lock. */
import { guardedBodies, guardedTransaction, type TransactionAttempt } from "./guarded-transaction.ts";
import type { Libraries, Transaction } from "./library.ts";
import { withCommitNotice } from "./scope/outcome.ts";

/** It has the columns of the fence's rows, because an adapter may have to declare them. */
const LAST_CHECK = "SELECT '0' AS epoch, '0' AS token";
/** It returns no rows, because some ORMs cannot read a raw result of every driver. */
const LAST_CHECK_ON_MYSQL = "DO 0";

export interface AdapterTraits {
  /** The pool or root object. */
  readonly client: object;
  /** Whether the library and its pool survive the end of a session, and never use that connection again. */
  readonly canEndSession?: boolean;
  /** Whether it runs no code of the application after the body, so that a later error is the COMMIT's. */
  readonly isHookless?: boolean;
}

/** The traits of each adapter's `transaction`. */
export const adapterTraits: WeakMap<object, AdapterTraits> = new WeakMap();

export interface AdapterParts<Tx> extends AdapterTraits {
  readonly begin: Transaction<Tx>;
  readonly query: (tx: Tx, sql: string, values: (string | Buffer)[]) => unknown;
  /** Whether the transaction is on a server, for a library whose guard cannot tell. */
  readonly hasServer?: boolean;
}

export async function ownTransaction<Tx, T>(
  libraries: Libraries,
  parts: AdapterParts<Tx>,
  body: (tx: Tx) => Promise<T>,
): Promise<T> {
  let result: unknown;
  if (guardedBodies.has(body)) {
    await libraries.confine(parts.begin)(async (tx) => void (result = await body(tx)));
    return result as T;
  }

  const attempts: TransactionAttempt<Tx>[] = [];
  let committing: TransactionAttempt<Tx> | undefined;
  async function run(attempt: TransactionAttempt<Tx>): Promise<void> {
    attempts.push(attempt);
    const guard = await attempt.installGuard();
    result = await attempt.run(body);
    const { tx, fate } = attempt;
    // The library has rolled back, and rejects the commit.
    if (libraries.test("hasFinished", tx)) return;
    // PostgreSQL would respond to the COMMIT of an aborted transaction without an error. A connection that has already
    // failed would leave the outcome of the COMMIT in doubt.
    if (parts.hasServer === true || guard?.hasServer === true)
      await parts.query(tx, fate.isWatched ? LAST_CHECK_ON_MYSQL : LAST_CHECK, []);
    committing = attempt;
  }
  try {
    await guardedTransaction(libraries, parts.begin, run);
  } catch (error) {
    const hasDoubt = attempts.some(({ fate }) => fate.doubt !== undefined);
    throw hasDoubt || (committing && mayHaveCommitted(committing, error)) ? withCommitNotice(error) : error;
  }
  return result as T;
}

/** Whether the library may have committed `attempt` although it rejected with `error`. */
function mayHaveCommitted<Tx>({ fate, libraries }: TransactionAttempt<Tx>, error: unknown): boolean {
  if (fate.isRolledBack) return false;
  // A hook that runs after the commit can fail with the same error as a COMMIT.
  return fate.commit === undefined ? !libraries.errors.isRefusal(error) : fate.commit === "sent";
}
