/** The ways in which guards refuse a statement, where several libraries behave alike. */
import { isCommitOrRollback } from "./ending.ts";
import { intercept, type Interceptor, type Method } from "./intercept.ts";
import type { TransactionScope } from "./scope.ts";

/** `fail` reports the refusal as the driver would report an error of the statement. */
export function whileOpen(
  scope: TransactionScope,
  fail: (error: Error, parameters: unknown[]) => unknown,
): Interceptor {
  return (proceed, parameters) => {
    const refusal = scope.refusal(parameters[0]);
    return refusal === undefined ? scope.observe(parameters[0], proceed) : fail(refusal, parameters);
  };
}

export function rejectStatement(error: Error): Promise<never> {
  return Promise.reject(error);
}

export function callbackIn(parameters: unknown[]): Method | undefined {
  return parameters.find((each): each is Method => typeof each === "function");
}

/** For a library that returns the connection to the pool even if its COMMIT fails, when it is too late to refuse that. */
export function refuseCommit(tx: object, scope: TransactionScope): () => void {
  return intercept(tx, "commit", (proceed) =>
    !scope.isOpen && scope.isCalledByOwner()
      ? proceed()
      : Promise.reject(scope.refusal() ?? scope.fate.refuseControl()),
  );
}

/**
 * For the same reason, its own ROLLBACK must reach the server, whichever branch has caused it. `isOwn` tells it from
 * the callback's text.
 */
export async function admitUnlessEnding(
  scope: TransactionScope,
  statement: unknown,
  isOwn: boolean,
  send: () => unknown,
): Promise<unknown> {
  const isOwners = !scope.isOpen && scope.isCalledByOwner();
  return await (isOwners || !isOwn || !isCommitOrRollback(statement) ? scope.admitShared(statement, send) : send());
}

/**
 * A library that is built on Bluebird cannot be guarded: it calls Bluebird's methods on the results that a guard
 * replaces, and Bluebird runs the handlers of different transactions in one async context.
 */
export function bluebirdError(minimum: string): TypeError {
  return new TypeError(
    `Holdfast's transactions require ${minimum} or later. The installed version uses Bluebird promises, with which a ` +
      "statement could commit outside its transaction. Upgrade the library.",
  );
}
