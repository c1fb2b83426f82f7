/**
 * Prisma 6 and 7 hide the connection, and their MySQL driver sends a statement without waiting for the previous result.
 * Operations therefore wait here, where a deadlock can still stop them.
 */
import { endsTransaction, ROLLBACK_ON_TIMEOUT } from "../mysql/rollback.ts";
import { readId } from "../sql/result.ts";
import { intercept } from "./intercept.ts";
import type { Guard, Scope } from "./scope.ts";

interface PrismaTransaction {
  readonly _activeProvider?: unknown;
  readonly _requestHandler: object;
  readonly _engine: object;
  _createPrismaPromise(run: (transaction?: { id: unknown }) => Promise<unknown>): PromiseLike<unknown>;
  $queryRawUnsafe(sql: string): Promise<unknown>;
}

interface Operation {
  readonly action: string;
  /** `query` is the text of a raw statement. */
  readonly args?: { readonly query?: unknown };
  readonly transaction?: { readonly id: unknown };
}

/** `innodb_rollback_on_timeout` for the request handler of each client. */
const rollsBackOnTimeout = new WeakMap<object, boolean>();

/** Resolves to undefined for other libraries and servers. There, Prisma's own refusal suffices. */
export async function guardPrisma(transaction: object, scope: Scope): Promise<Guard | undefined> {
  const tx = transaction as PrismaTransaction;
  if (tx["_activeProvider"] !== "mysql") return undefined;
  const handler = tx["_requestHandler"];
  const id = await tx["_createPrismaPromise"](async (current) => current?.id);
  if (id === undefined) return undefined;
  if (!rollsBackOnTimeout.has(handler))
    rollsBackOnTimeout.set(handler, readId(await tx.$queryRawUnsafe(ROLLBACK_ON_TIMEOUT).catch(() => {})) === 1n);

  async function send(operation: Operation, proceed: () => unknown): Promise<unknown> {
    if (!changesSetting(operation)) scope.refuseAfterRollback();
    try {
      return await proceed();
    } catch (error) {
      if (endsTransaction(error, rollsBackOnTimeout.get(handler) === true)) scope.rollbackError ??= error;
      throw error;
    }
  }
  let allSettled: Promise<unknown> = Promise.resolve();
  let unbatchedSettled = allSettled;
  const removeFromHandler = intercept(handler, "request", (proceed, parameters) => {
    const operation = parameters[0] as Operation;
    if (operation.transaction?.id !== id) return proceed();
    if (scope.refusal() !== undefined) return scope.isCalledByOwner() ? proceed() : Promise.reject(scope.refusal());
    // Prisma combines concurrent lookups into one statement, so they must not wait for each other.
    const isBatched = operation.action.startsWith("findUnique");
    const result = (isBatched ? unbatchedSettled : allSettled).then(() => send(operation, proceed));
    allSettled = Promise.allSettled([allSettled, result]).then(() => {});
    if (!isBatched) unbatchedSettled = allSettled;
    return result;
  });
  // The beginning or end of a savepoint must not overtake the operations that wait.
  const removeFromEngine = intercept(tx["_engine"], "transaction", (proceed, [, , details]) => {
    const { id: ending, newTxId: beginning } = Object(details) as Record<string, unknown>;
    return ending === id || beginning === id ? allSettled.then(proceed) : proceed();
  });
  return {
    tx,
    drain: () => allSettled,
    remove() {
      removeFromHandler();
      removeFromEngine();
    },
  };
}

/** The fence and the callback must be able to restore the session's settings before it returns to the pool. */
function changesSetting({ args }: Operation): boolean {
  return /^\s*SET\s+(?!\s*STATEMENT\b)/i.test(String(args?.query));
}
