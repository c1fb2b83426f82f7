/**
 * Prisma 6 and 7 hide the connection. They check the transaction only when an operation begins, although an operation
 * can consist of many statements, and their MySQL driver sends a statement without waiting for the previous result.
 * Operations therefore wait here, where a deadlock can still stop them and the rollback can wait for them.
 */
import { systemClock } from "../../runtime/clock.ts";
import { endsTransaction, ROLLBACK_ON_TIMEOUT } from "../mysql/rollback.ts";
import { readId } from "../sql/result.ts";
import { intercept } from "./intercept.ts";
import type { Guard, Scope } from "./scope.ts";

interface PrismaTransaction {
  readonly _activeProvider?: unknown;
  readonly _requestHandler: object;
  readonly _engine: { readonly name?: string };
  _createPrismaPromise(run: (transaction?: { id: unknown }) => Promise<unknown>): PromiseLike<unknown>;
  $queryRawUnsafe(sql: string): Promise<unknown>;
}

interface Operation {
  readonly action: string;
  /** `query` is the text of a raw statement. */
  readonly args?: { readonly query?: unknown };
  readonly transaction?: { readonly id: unknown };
}

interface PrismaError {
  readonly code?: unknown;
  /** In milliseconds from the beginning of the transaction. */
  readonly meta?: { readonly timeout?: number; readonly timeTaken?: number };
}

/** Prisma's code for a transaction that is no longer open. */
const TRANSACTION_CLOSED = "P2028";
/** Allows for the rounding of its times, and for the delay until its error arrives here. */
const CLOSING_MARGIN_MS = 100;
/** The actions on models that write. A raw statement is never divided. */
const MODEL_WRITE = /^(create|update|upsert|delete)/;

/** `innodb_rollback_on_timeout` for the request handler of each client. */
const rollsBackOnTimeout = new WeakMap<object, boolean>();

/** Resolves to undefined for other libraries, and for a mock. */
export async function guardPrisma(transaction: object, scope: Scope): Promise<Guard | undefined> {
  const tx = transaction as PrismaTransaction;
  if (typeof tx["_activeProvider"] !== "string") return undefined;
  const isMysql = tx["_activeProvider"] === "mysql";
  const { _requestHandler: handler, _engine: engine } = tx;
  const id = await tx["_createPrismaPromise"](async (current) => current?.id);
  if (id === undefined) return undefined;
  if (isMysql && !rollsBackOnTimeout.has(handler))
    rollsBackOnTimeout.set(handler, readId(await tx.$queryRawUnsafe(ROLLBACK_ON_TIMEOUT).catch(() => {})) === 1n);

  let lastWriteEndedMs: number | undefined;
  async function send(operation: Operation, proceed: () => unknown): Promise<unknown> {
    if (!changesSetting(operation)) scope.refuseAfterRollback();
    let wasSent = true;
    try {
      return await proceed();
    } catch (error) {
      wasSent = closedAtMs(error) === undefined;
      if (isMysql && endsTransaction(error, rollsBackOnTimeout.get(handler) === true)) scope.rollbackError ??= error;
      throw error;
    } finally {
      if (wasSent && MODEL_WRITE.test(operation.action)) lastWriteEndedMs = systemClock.monotonicMs();
    }
  }

  /** Prisma's timeout rolls back even during an operation, whose remaining statements then commit separately. */
  function checkForInterruptedWrite(error: unknown): never {
    // The native engine of version 6 waits for the operation.
    if (engine.name === "ClientEngine" && lastWriteEndedMs !== undefined)
      scope.mayHaveCommitted ||= lastWriteEndedMs >= (closedAtMs(error) ?? Infinity);
    throw error;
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
  const removeFromEngine = intercept(engine, "transaction", (proceed, [, , details]) => {
    const { id: ending, newTxId: beginning } = Object(details) as Record<string, unknown>;
    return ending === id || beginning === id ? allSettled.then(proceed).catch(checkForInterruptedWrite) : proceed();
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

/** The earliest monotonic time at which Prisma can have closed the transaction. Undefined for any other error. */
function closedAtMs(error: unknown): number | undefined {
  const { code, meta } = Object(error) as PrismaError;
  if (code !== TRANSACTION_CLOSED) return undefined;
  // Prisma remembers the times of only its last 100 transactions.
  const { timeout = 0, timeTaken = Infinity } = meta ?? {};
  return systemClock.monotonicMs() - (timeTaken - timeout) - CLOSING_MARGIN_MS;
}

/** The fence and the callback must be able to restore the session's settings before it returns to the pool. */
function changesSetting({ args }: Operation): boolean {
  return /^\s*SET\s+(?!\s*STATEMENT\b)/i.test(String(args?.query));
}
