/** TypeORM. */
import {
  type Body,
  checkClient,
  checkText,
  createAdapter,
  type Queryable,
  sharedSessionError,
  type SqlAdapter,
} from "../adapters/adapter.ts";
import type { Libraries, Library } from "../transaction/library.ts";
import type { Watching } from "../transaction/mysql/lane.ts";
import { callingEach, intercept, type Interceptor } from "../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../transaction/scope/scope.ts";
import { watchConnection } from "../transaction/watched-connection.ts";

interface EntityManager {
  readonly queryRunner?: QueryRunner;
}

interface QueryRunner {
  readonly databaseConnection: unknown;
  transactionDepth: number;
  isTransactionActive: boolean;
  query(sql: string): Promise<unknown>;
}

const OTHER_METHODS = ["startTransaction", "commitTransaction", "rollbackTransaction"];

export const typeorm: Library = {
  errors: { causeKey: "driverError" },
  // typeorm-transactional makes this the manager of the ambient transaction.
  hasAmbientTransaction: ({ manager }: { manager?: EntityManager }) => isOpen(manager ?? {}),
  guard(tx: EntityManager, scope, libraries) {
    const runner = Object(tx.queryRunner) as QueryRunner;
    const isTypeorm = "databaseConnection" in runner && "transactionDepth" in runner;
    return isTypeorm ? guardTypeorm(tx, runner, scope, libraries) : undefined;
  },
  isOpen,
  isSavepoint: (tx: EntityManager) => (tx.queryRunner?.transactionDepth ?? 0) > 1,
  connectionOf: (tx: EntityManager) => tx.queryRunner?.databaseConnection,
};

function isOpen(tx: EntityManager): boolean {
  return tx.queryRunner?.isTransactionActive === true;
}

export function typeormAdapter<Tx extends Queryable, Level>(
  libraries: Libraries,
  db: {
    transaction(body: Body<Tx>): PromiseLike<unknown>;
    transaction(level: Level, body: Body<Tx>): PromiseLike<unknown>;
    readonly options?: { readonly type: string };
  },
  level?: Level,
): SqlAdapter<Tx> {
  checkClient(libraries, db, "manager", "a DataSource of TypeORM");
  checkText(level, "SERIALIZABLE");
  if (/sqlite|sqljs/.test(db.options?.type ?? "")) throw sharedSessionError("TypeORM");
  return createAdapter<Tx>(libraries, {
    client: db,
    canEndSession: true,
    begin: (body) => (level === undefined ? db.transaction(body) : db.transaction(level, body)),
    query: (tx, text, values) => tx.query(text, values),
  });
}

/**
 * TypeORM accepts statements until the response to its COMMIT or ROLLBACK arrives. Subscribers identify a transaction
 * by its query runner, so the callback cannot receive a view.
 */
async function guardTypeorm(
  tx: object,
  runner: QueryRunner,
  scope: TransactionScope,
  libraries: Libraries,
): Promise<Guard> {
  const hasServer = await libraries.isOnServer(tx);
  const depth = runner.transactionDepth;
  const guard: Interceptor = async (proceed) => {
    if (!scope.isCalledByOwner()) scope.assertOpen();
    return await (scope.isOpen ? scope.track(proceed()) : proceed());
  };
  // Each interceptor runs before those above it.
  const removers = [
    intercept(runner, "query", (proceed, [sql]) => scope.admitShared(sql, proceed)),
    ...skipRollbackOfUnsetSavepoint(runner, scope),
    ...(hasServer ? checkAfterSubscribers(tx, runner, scope, libraries) : []),
    intercept(runner, "stream", async (proceed, [sql]) => scope.streams.add(await scope.admitShared(sql, proceed))),
    intercept(tx, "transaction", (proceed) => scope.nest(proceed)),
    ...OTHER_METHODS.map((method) => intercept(runner, method, guard)),
  ];
  scope.fate.commit = "unsent";
  return {
    tx,
    hasServer,
    finish() {
      // Otherwise TypeORM would end only an unfinished savepoint or nothing, and the pool would get an open transaction.
      if (scope.fate.isRolledBack) Object.assign(runner, { transactionDepth: 1, isTransactionActive: true });
      else runner.transactionDepth = Math.min(runner.transactionDepth, depth);
    },
    remove: callingEach(removers),
  };
}

/** TypeORM rolls back a savepoint even if it has failed to set it. That would end the enclosing transaction instead. */
function skipRollbackOfUnsetSavepoint(runner: QueryRunner, scope: TransactionScope): (() => void)[] {
  let failedStarts = 0;
  const start: Interceptor = (proceed) =>
    (proceed() as Promise<unknown>).catch((error: unknown) => {
      failedStarts++;
      throw error;
    });
  const rollBack: Interceptor = async (proceed) => {
    if (failedStarts === 0 || !scope.isOpen) return await proceed();
    failedStarts--;
    return undefined;
  };
  return [intercept(runner, "startTransaction", start), intercept(runner, "rollbackTransaction", rollBack)];
}

/**
 * A subscriber's `beforeTransactionCommit` runs after the last check. If it ignores an error that has ended the
 * transaction, the COMMIT would succeed without committing anything.
 */
function checkAfterSubscribers(
  tx: object,
  runner: QueryRunner,
  scope: TransactionScope,
  libraries: Libraries,
): (() => void)[] {
  let committing: { readonly watching: Watching | undefined; hasStatements: boolean } | undefined;
  const commit: Interceptor = async (proceed) => {
    if (scope.isOpen || committing !== undefined) return await proceed();
    const watching = await watchConnection(libraries, tx, scope.fate);
    committing = { watching, hasStatements: false };
    try {
      return await proceed();
    } finally {
      committing = undefined;
      watching?.stop();
    }
  };
  const query: Interceptor = async (proceed, [sql]) => {
    if (committing === undefined) return await proceed();
    if (sql !== "COMMIT") {
      committing.hasStatements = true;
      return await scope.track(proceed());
    }
    const { watching, hasStatements } = committing;
    if (hasStatements) {
      await scope.drain();
      await runner.query("SELECT 1");
      scope.fate.assertNotRolledBack();
    }
    committing = undefined;
    watching?.stop();
    return await proceed();
  };
  return [intercept(runner, "commitTransaction", commit), intercept(runner, "query", query)];
}
