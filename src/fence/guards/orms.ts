/** Closes the gaps through which an ORM sends a statement after its transaction. Knex and Prisma 8 have none. */
import { guardDriver } from "./drivers.ts";
import { intercept, type Interceptor } from "./intercept.ts";
import type { Guard, Scope } from "./scope.ts";

interface DrizzleTransaction {
  readonly session: { readonly client?: unknown };
}

interface KyselyTransaction {
  withPlugin(plugin: object): KyselyTransaction;
  getExecutor(): { provideConnection(use: () => Promise<void>): Promise<void> };
}

interface QueryRunner {
  transactionDepth: number;
}

interface SequelizeTransaction {
  readonly finished?: string;
  readonly savepoints: SequelizeTransaction[];
}

const QUERY_RUNNER_METHODS = ["query", "stream", "startTransaction", "commitTransaction", "rollbackTransaction"];

/** Returns undefined for an object of any other library, and for a mock. */
export function guardOrm(tx: object, scope: Scope): Guard | undefined {
  const { session, queryRunner, savepoints, isTransaction } = tx as Record<string, unknown>;
  if ("nestedIndex" in tx && "client" in Object(session)) return guardDrizzle(tx as never, scope);
  if (isTransaction === true && "getExecutor" in tx) return guardKysely(tx as KyselyTransaction, scope);
  if ("databaseConnection" in Object(queryRunner)) return guardTypeorm(tx, queryRunner as QueryRunner, scope);
  if (Array.isArray(savepoints)) guardSequelize(tx as SequelizeTransaction, scope);
  return undefined;
}

/** Drizzle sends its COMMIT through `tx`, so the callback receives a copy whose session has a guarded client. */
function guardDrizzle(tx: DrizzleTransaction, scope: Scope): Guard | undefined {
  const guard = guardDriver(Object(tx.session.client) as object, scope);
  if (guard === undefined) return undefined;
  const session = copyOf(tx.session, { client: guard.tx });
  const { _: internals, query } = tx as { _?: object; query?: Record<string, object> };
  const builders = Object.entries(query ?? {}).map(([table, builder]) => [table, copyOf(builder, { session })]);
  return { ...guard, tx: copyOf(tx, { session, _: { ...internals, session }, query: Object.fromEntries(builders) }) };
}

function copyOf(original: object, changes: object): object {
  return Object.assign(Object.create(Object.getPrototypeOf(original) as object) as object, original, changes);
}

/** Older versions of Kysely refuse nothing, and their ROLLBACK overtakes the statements that wait for the connection. */
function guardKysely(tx: KyselyTransaction, scope: Scope): Guard {
  const plugin = {
    transformQuery({ node }: { node: unknown }): unknown {
      scope.assertOpen();
      return node;
    },
    transformResult: async ({ result }: { result: unknown }): Promise<unknown> => result,
  };
  const guarded = tx.withPlugin(plugin);
  // A query that is already compiled does not pass the plugins.
  intercept(guarded.getExecutor(), "executeQuery", async (proceed) => {
    scope.assertOpen();
    return await proceed();
  });
  return { tx: guarded, drain: async () => await tx.getExecutor().provideConnection(async () => {}) };
}

/**
 * TypeORM accepts statements until the response to its COMMIT or ROLLBACK arrives. Subscribers identify a transaction
 * by its query runner, so the callback cannot receive a view.
 */
function guardTypeorm(tx: object, runner: QueryRunner, scope: Scope): Guard {
  const depth = runner.transactionDepth;
  const pending = new Set<unknown>();
  const guard: Interceptor = async (proceed) => {
    if (!scope.isCalledByOwner()) scope.assertOpen();
    const result = proceed();
    pending.add(result);
    try {
      return await result;
    } finally {
      pending.delete(result);
    }
  };
  const removers = QUERY_RUNNER_METHODS.map((method) => intercept(runner, method, guard));
  return {
    tx,
    async drain() {
      await Promise.allSettled(pending);
      // Otherwise TypeORM would end only an unfinished savepoint, and return an open transaction to the pool.
      const remaining = scope.rollbackError === undefined ? depth : 1;
      if (runner.transactionDepth > remaining) runner.transactionDepth = remaining;
    },
    remove() {
      for (const remove of removers) remove();
    },
  };
}

function guardSequelize(tx: SequelizeTransaction, scope: Scope): void {
  endSavepointsWith(tx, tx, scope);
  // With `useCLS`, statements find their transaction in the async context. If Sequelize removed it there after a
  // rollback, the callback's later statements would commit separately. Commit hooks rely on that removal.
  if ("_clearCls" in tx) intercept(tx, "_clearCls", (proceed) => (tx.finished === "rollback" ? undefined : proceed()));
}

/** Sequelize refuses the statements of a finished transaction, but not those of its savepoints. */
function endSavepointsWith(root: SequelizeTransaction, parent: SequelizeTransaction, scope: Scope): void {
  intercept(parent.savepoints, "push", (proceed, [savepoint]) => {
    if (root.finished !== undefined) {
      scope.close("ended");
      scope.assertOpen();
    }
    let finished: string | undefined;
    Object.defineProperty(savepoint, "finished", {
      configurable: true,
      get: () => finished ?? root.finished,
      set(state: string) {
        finished = state;
      },
    });
    endSavepointsWith(root, savepoint as SequelizeTransaction, scope);
    return proceed();
  });
}
