/** Refuses a fenced transaction inside another on the same database, because the two would commit separately. */
import { ConfigError } from "../../runtime/errors.ts";
import { ancestors, descendFrom, leave } from "./scope/ancestors.ts";

/** The database of a fenced transaction. */
export interface Database {
  /** The pool or root object of an adapter, and otherwise the `transaction` function. */
  readonly client: object;
  /** Equal for all clients of one database on a server. */
  readonly id?: number | bigint | undefined;
}

/** The callbacks that have not settled. One can outlive its transaction, after the loss of the lock or the connection. */
const running = new WeakMap<object, Database>();

/** Runs the callback of a transaction. `database` is undefined if the transaction is not fenced. */
export async function asCallbackOn<T>(database: Database | undefined, work: () => Promise<T>): Promise<T> {
  if (database === undefined) return await work();
  const callback = {};
  running.set(callback, database);
  try {
    return await descendFrom(callback, work);
  } finally {
    running.delete(callback);
    leave(callback);
  }
}

/** The databases of the fenced transactions in whose callbacks the caller runs. */
export function enclosingDatabases(): Database[] {
  return ancestors().flatMap((ancestor) => running.get(ancestor) ?? []);
}

export function refuseNesting(enclosing: readonly Database[], { client, id }: Database): void {
  if (!enclosing.some((each) => each.client === client || (id !== undefined && each.id === id))) return;
  throw new ConfigError(
    "fenced transactions on one database cannot be nested, because the inner one would commit even if the outer one " +
      "rolls back. Pass all names to one call, or set independent: true if the inner one must commit on its own.",
  );
}

export function ambientTransactionError(): ConfigError {
  return new ConfigError(
    "fencedTransaction cannot run inside another transaction or as its savepoint, because the lock would be released " +
      "before that transaction commits. Call it outside, or use lockForTransaction inside. With an adapter, " +
      "independent: true begins a separate transaction.",
  );
}
