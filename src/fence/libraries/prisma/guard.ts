/**
 * Prisma 6 and 7 hide the connection. They check the transaction only when an operation begins, although an operation
 * can consist of many statements, and their MySQL driver sends a statement without waiting for the previous result.
 * Operations therefore wait here, where a deadlock can still stop them and the rollback can wait for them.
 */
import { systemClock } from "../../../runtime/clock.ts";
import { type Probe, Watch } from "../../transaction/mysql/watch.ts";
import { hasMethods, intercept, type Method } from "../../transaction/scope/intercept.ts";
import { type Guard, type TransactionScope, unfinishedSavepointError } from "../../transaction/scope/scope.ts";

interface PrismaTransaction {
  readonly _activeProvider?: unknown;
  readonly _requestHandler: object;
  readonly _engine: {
    readonly name?: string;
    request(query: object, options: object): Promise<unknown>;
    transaction(action: "start" | "commit", headers: object, details: object): Promise<unknown>;
  };
  _createPrismaPromise(run: (transaction?: Handle) => Promise<unknown>): PromiseLike<unknown>;
  /** Only the versions with nested transactions have it. */
  readonly $transaction?: Method;
}

/** Prisma's description of an interactive transaction. */
interface Handle {
  readonly id: unknown;
}

interface Operation {
  readonly action: string;
  /** `query` is the text of a raw statement. */
  readonly args?: { readonly query?: unknown };
  readonly transaction?: Handle;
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
/** The tracing headers of the savepoints that a probe sets, by which the guards recognize them. */
const PROBE_HEADERS = {};

/** Resolves to undefined for other libraries. */
export async function guardPrisma(transaction: object, scope: TransactionScope): Promise<Guard | undefined> {
  const tx = transaction as PrismaTransaction;
  const { _activeProvider: provider, _requestHandler: handler, _engine: engine } = tx;
  const isRecognized =
    typeof provider === "string" &&
    hasMethods(tx, ["_createPrismaPromise"]) &&
    hasMethods(handler, ["request"]) &&
    hasMethods(engine, ["request", "transaction"]);
  const handle = isRecognized ? await handleOf(tx) : undefined;
  if (handle === undefined) return undefined;
  const { fate } = scope;
  const watch = provider === "mysql" ? new Watch(probeOf(tx, handle)) : undefined;
  watch?.add(fate);
  fate.commit = "unsent";

  let lastWriteEndedMs = -Infinity;
  async function send(operation: Operation, proceed: () => unknown): Promise<unknown> {
    const sql = textOfOperation(operation);
    if (watch !== undefined && !changesSetting(sql)) scope.refuseAfterRollback();
    let wasSent = true;
    async function request(): Promise<unknown> {
      try {
        return await proceed();
      } catch (error) {
        wasSent = closedAtMs(error) === undefined;
        throw error;
      } finally {
        if (wasSent && MODEL_WRITE.test(operation.action)) lastWriteEndedMs = systemClock.monotonicMs();
      }
    }
    return await (watch?.run(sql, request) ?? request());
  }

  /** Prisma's timeout rolls back even during an operation, whose remaining statements then commit separately. */
  async function checkingForInterruptedWrite(control: () => unknown): Promise<unknown> {
    try {
      const result = await control();
      // The transaction has outlasted every write so far.
      lastWriteEndedMs = -Infinity;
      return result;
    } catch (error) {
      // The native engine of version 6 waits for the operation.
      const isInterrupted = engine.name === "ClientEngine" && lastWriteEndedMs > (closedAtMs(error) ?? Infinity);
      if (isInterrupted) fate.doubt = "final";
      throw error;
    }
  }

  let savepoints = 0;
  /**
   * Prisma rolls back a nested transaction that has outlasted its parent's callback. It would then take the late end of
   * that nested transaction for the end of the real one.
   */
  async function controlSavepoint(action: unknown, proceed: () => unknown): Promise<unknown> {
    if (action === "start") {
      const result = await proceed();
      savepoints++;
      return result;
    }
    if (savepoints > 0) {
      savepoints--;
      return await proceed();
    }
    fate.noteEnd("rolled back", unfinishedSavepointError());
    throw fate.rollbackError;
  }

  /** Prisma can lose count of its nested transactions. It would then roll back only the innermost one. */
  async function rollBackAll(rollBack: () => unknown): Promise<unknown> {
    for (; savepoints > 0; savepoints--) await Promise.allSettled([rollBack()]);
    return await rollBack();
  }

  const queue = new ReadWriteQueue();
  const removeFromHandler = intercept(handler, "request", (proceed, parameters) => {
    const operation = parameters[0] as Operation;
    const sql = textOfOperation(operation);
    if (operation.transaction?.id !== handle.id) return proceed();
    if (!scope.isOpen && scope.isCalledByOwner()) return proceed();
    // Prisma combines concurrent lookups into one statement, so they must not wait for each other.
    const mode = operation.action.startsWith("findUnique") ? "shared" : "exclusive";
    return scope.admitShared(sql, () => queue.run(mode, () => send(operation, proceed)));
  });
  const removeFromEngine = intercept(engine, "transaction", (proceed, [action, headers, details]) => {
    const { id: ending, newTxId: beginning } = Object(details) as Record<string, unknown>;
    if (![ending, beginning].includes(handle.id) || headers === PROBE_HEADERS) return proceed();
    // The beginning or end of a savepoint must not overtake the operations that wait.
    const enqueue = (control: () => unknown): Promise<unknown> =>
      queue.run("exclusive", () => checkingForInterruptedWrite(control));
    if (!scope.isOpen && scope.isCalledByOwner()) {
      if (action === "commit") return fate.observeCommit(() => enqueue(proceed));
      if (action !== "rollback") return enqueue(proceed);
      // Prisma's further rollbacks find the transaction closed, which is no sign of its timeout.
      return enqueue(() => rollBackAll(proceed)).finally(() => (lastWriteEndedMs = -Infinity));
    }
    if (!scope.isOpen && action !== "rollback") return Promise.reject(scope.refusal());
    return scope.track(enqueue(() => controlSavepoint(action, proceed)));
  });
  return {
    tx: withNestedBatches(tx, scope),
    hasServer: true,
    remove() {
      removeFromHandler();
      removeFromEngine();
    },
  };
}

async function handleOf(tx: PrismaTransaction): Promise<Handle | undefined> {
  return (await tx["_createPrismaPromise"](async (current) => current)) as Handle | undefined;
}

/** Prisma would run `tx.$transaction([…])` on another connection. Here it runs in a savepoint, as a callback does. */
function withNestedBatches(tx: PrismaTransaction, scope: TransactionScope): PrismaTransaction {
  const nest = tx.$transaction?.bind(tx);
  if (nest === undefined) return tx;
  // Prisma refuses concurrent savepoints.
  const batches = new ReadWriteQueue();
  async function runBatch(operations: readonly unknown[], nested: PrismaTransaction): Promise<unknown[]> {
    const handle = await handleOf(nested);
    const results: unknown[] = [];
    for (const operation of operations as { requestTransaction: Method }[])
      results.push(await operation.requestTransaction(handle));
    return results;
  }
  function $transaction(work: unknown, options?: unknown): unknown {
    const isBatch = Array.isArray(work) && work.every((each) => hasMethods(each, ["requestTransaction"]));
    // Prisma rejects anything else with its own error.
    if (!isBatch && typeof work !== "function") return nest?.(work, options);
    const run = (nested: PrismaTransaction): unknown =>
      isBatch ? runBatch(work, nested) : (work as Method)(withNestedBatches(nested, scope));
    const begin = (): Promise<unknown> => scope.nest(() => nest?.(run, options));
    return isBatch ? batches.run("exclusive", begin) : begin();
  }
  return new Proxy(tx, { get: (_, key): unknown => (key === "$transaction" ? $transaction : Reflect.get(tx, key)) });
}

/** Prisma prepares raw statements, and MySQL cannot prepare SAVEPOINT. The guard itself refuses later writes. */
function probeOf(tx: PrismaTransaction, handle: Handle): Probe {
  const { _engine: engine } = tx;
  // Prisma requires the limits, but ignores them in a nested transaction.
  const nested = { newTxId: handle.id, maxWait: 1, timeout: 1 };
  return {
    // This bypasses the application's extensions and error log.
    send(sql) {
      const query = { arguments: { query: sql, parameters: "[]" }, selection: {} };
      return engine.request({ action: "queryRaw", query }, { interactiveTransaction: handle, isWrite: false });
    },
    async setSavepoint() {
      if (tx.$transaction === undefined) throw new Error("this version of Prisma cannot set a savepoint");
      await engine.transaction("start", PROBE_HEADERS, nested);
    },
    releaseSavepoint: () => engine.transaction("commit", PROBE_HEADERS, handle),
    async blockWrites() {},
  };
}

/** Runs tasks in order. Consecutive shared tasks run concurrently, and an exclusive one runs alone. */
class ReadWriteQueue {
  #all: Promise<unknown> = Promise.resolve();
  #lastExclusive: Promise<unknown> = this.#all;

  run(mode: "shared" | "exclusive", task: () => unknown): Promise<unknown> {
    const result = (mode === "shared" ? this.#lastExclusive : this.#all).then(task);
    this.#all = Promise.allSettled([this.#all, result]).then(() => {});
    if (mode === "exclusive") this.#lastExclusive = this.#all;
    return result;
  }
}

/** The earliest monotonic time at which Prisma can have closed the transaction. Undefined for any other error. */
function closedAtMs(error: unknown): number | undefined {
  const { code, meta } = Object(error) as PrismaError;
  if (code !== TRANSACTION_CLOSED) return undefined;
  // Prisma remembers the times of only its last 100 transactions.
  const { timeout = 0, timeTaken = Infinity } = meta ?? {};
  return systemClock.monotonicMs() - (timeTaken - timeout) - CLOSING_MARGIN_MS;
}

/** Empty for an operation on a model. */
function textOfOperation({ args }: Operation): string {
  return typeof args?.query === "string" ? args.query : "";
}

/** The fence and the callback must be able to restore the session's settings before it returns to the pool. */
function changesSetting(sql: string): boolean {
  return /^\s*SET\s+(?!\s*STATEMENT\b)/i.test(sql);
}
