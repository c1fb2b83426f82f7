/** Keeps an ORM from sending a statement of the callback after the callback has settled. */
import { isOnServer } from "../transaction/mysql/connection.ts";
import { isCommitOrRollback } from "../transaction/scope/ending.ts";
import { guardDriver } from "./mysql2/guard.ts";
import { callingEach, hasMethods, intercept, type Method } from "../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../transaction/scope/scope.ts";
import { hasLeftTransaction, refuseOutsideTransaction } from "./sqlite/guard.ts";
import { guardTypeorm, type QueryRunner } from "./typeorm.ts";

interface DrizzleTransaction {
  readonly session: { readonly client?: unknown };
}

interface KyselyTransaction {
  withPlugin(plugin: object): KyselyTransaction;
  getExecutor(): { provideConnection(use: (connection: object) => Promise<unknown>): Promise<unknown> };
}

interface KnexClient {
  readonly transacting?: boolean;
  acquireConnection(): unknown;
}

interface SequelizeTransaction {
  readonly name: string;
  readonly finished?: string;
  readonly parent?: SequelizeTransaction;
  readonly savepoints: SequelizeTransaction[];
  readonly sequelize: { readonly constructor: SequelizeClass };
}

interface SequelizeClass {
  readonly _cls?: { get(key: string): unknown };
  readonly version?: string;
}

let nextSavepointId = 0;

/** Resolves to undefined for an object of any other library. */
export async function guardOrm(tx: object, scope: TransactionScope): Promise<Guard | undefined> {
  const { session, client, queryRunner, savepoints, sequelize, isTransaction } = tx as Record<string, unknown>;
  if ("nestedIndex" in tx && "client" in Object(session)) return guardDrizzle(tx as never, scope);
  if (isTransaction === true && "getExecutor" in tx) return await guardKysely(tx as KyselyTransaction, scope);
  if (isTransaction === true && (client as KnexClient | undefined)?.transacting === true)
    return guardKnex(tx, client as object, scope, await isOnServer(tx));
  if ("databaseConnection" in Object(queryRunner) && "transactionDepth" in Object(queryRunner))
    return guardTypeorm(tx, queryRunner as QueryRunner, scope, await isOnServer(tx));
  if (Array.isArray(savepoints) && hasMethods(sequelize, ["query"]) && "connection" in tx)
    return guardSequelize(tx as never, scope, await isOnServer(tx));
  return undefined;
}

/**
 * Throws `TypeError` for a transaction of a library that is built on Bluebird. It cannot be guarded: it calls Bluebird's
 * methods on the results that a guard replaces, and Bluebird runs the handlers of different transactions in one async
 * context.
 */
export function refuseBluebird(tx: object): void {
  const { client, sequelize } = tx as { client?: KnexClient } & Partial<SequelizeTransaction>;
  // The client of a transaction only returns a promise of the connection that it already has.
  if (client?.transacting === true && hasMethods(client.acquireConnection(), ["tap"]))
    throw bluebirdError("Knex 0.20.11");
  if (Number.parseInt(sequelize?.constructor.version ?? "") < 6) throw bluebirdError("Sequelize 6");
}

function bluebirdError(minimum: string): TypeError {
  return new TypeError(
    `Holdfast's transactions require ${minimum} or later. The installed version uses Bluebird promises, with which a ` +
      "statement could commit outside its transaction. Upgrade the library.",
  );
}

/** Drizzle sends its COMMIT through `tx`, so the callback receives a copy whose session has a guarded client. */
function guardDrizzle(tx: DrizzleTransaction, scope: TransactionScope): Guard | undefined {
  const guard = guardDriver(Object(tx.session.client) as object, scope);
  if (guard === undefined) return undefined;
  const session = copyOf(tx.session, { client: guard.tx });
  // Drizzle wraps the driver's errors here.
  intercept(session, "prepareQuery", (proceed) => {
    const prepared = proceed() as object;
    intercept(prepared, "execute", (execute) => scope.track(execute()));
    return prepared;
  });
  const { _: internals, query } = tx as { _?: object; query?: Record<string, object> };
  const builders = Object.entries(query ?? {}).map(([table, builder]) => [table, copyOf(builder, { session })]);
  const copy = copyOf(tx, { session, _: { ...internals, session }, query: Object.fromEntries(builders) });
  return { ...guard, tx: observeNesting(copy, scope) };
}

function observeNesting(tx: object, scope: TransactionScope): object {
  intercept(tx, "transaction", (proceed, parameters) => {
    const work = parameters[0] as Method;
    parameters[0] = (nested: object) => work(observeNesting(nested, scope));
    return scope.nest(proceed);
  });
  return tx;
}

function copyOf(original: object, changes: object): object {
  return Object.assign(Object.create(Object.getPrototypeOf(original) as object) as object, original, changes);
}

/** Older versions of Kysely refuse nothing, and their ROLLBACK overtakes the statements that wait for the connection. */
async function guardKysely(tx: KyselyTransaction, scope: TransactionScope): Promise<Guard> {
  const plugin = {
    transformQuery({ node }: { node: unknown }): unknown {
      scope.assertOpen();
      return node;
    },
    transformResult: async ({ result }: { result: unknown }): Promise<unknown> => result,
  };
  const guarded = tx.withPlugin(plugin);
  // A query that is already compiled does not pass the plugins.
  const admitted = new WeakSet<object>();
  intercept(guarded.getExecutor(), "executeQuery", async (proceed, [query]) => {
    admitted.add(query as object);
    return await scope.admit(query, proceed);
  });
  intercept(guarded.getExecutor(), "stream", (proceed, [query]) => scope.admit(query, proceed));
  // `withSchema` and `withPlugin` create further executors, but all of them share the connection.
  const withConnection = (use: (connection: object) => unknown): Promise<unknown> =>
    tx.getExecutor().provideConnection(async (connection) => use(connection));
  const stopObserving = await withConnection((connection) =>
    intercept(connection, "executeQuery", async (proceed, [query]) => {
      if (admitted.has(query as object)) return await proceed();
      return await (scope.isOpen ? scope.admit(query, proceed) : scope.track(proceed()));
    }),
  );
  return {
    tx: guarded,
    // Kysely does not tell, so the adapter asks its pool. After a failure, a needless check is the lesser evil.
    get hasServer(): boolean {
      return scope.fate.mayBeAborted;
    },
    async finish() {
      // It fails only if the transaction has ended, which Kysely reports itself.
      await withConnection(() => {}).catch(() => {});
      (stopObserving as Method)();
    },
  };
}

/** Knex accepts statements until it sends its COMMIT or ROLLBACK. Each savepoint has a client of its own. */
function guardKnex(tx: object, root: object, scope: TransactionScope, hasServer: boolean): Guard | undefined {
  if (!hasMethods(root, ["query", "stream", "transaction"])) return undefined;
  const removers = [
    refuseCommit(tx, scope),
    intercept(tx, "rollback", (proceed, [error]) => {
      if (scope.isOpen) scope.fate.noteEnd("rolled back", error);
      return proceed();
    }),
  ];
  function guardClient(client: object): void {
    removers.push(
      intercept(client, "query", (proceed, [connection, statement]) =>
        admitUnlessEnding(scope, statement, typeof statement === "string", () =>
          hasServer ? proceed() : sendToSqlite(connection, statement, scope, proceed),
        ),
      ),
      intercept(client, "stream", async (proceed, [connection, statement, output]) => {
        if (!scope.isCalledByOwner()) scope.assertOpen(statement);
        scope.streams.add(output);
        function start(): unknown {
          // Knex does not end the driver's stream with its own.
          const remove = intercept(connection as object, "query", (query) => scope.streams.add(query()));
          const streaming = proceed();
          remove();
          return streaming;
        }
        if (hasServer) return await start();
        return await sendToSqlite(connection, statement, scope, start).catch((error: unknown) => {
          // Knex leaves it to the client to end the stream.
          (output as { destroy(error: unknown): void }).destroy(error);
          throw error;
        });
      }),
      intercept(client, "transaction", (proceed, [work]) => {
        const nested = proceed() as { readonly trxClient: object };
        // Without a callback, Knex passes a promise's `resolve`, and the statements do not descend from this call.
        const hasCallback = (work as Method).name !== "" || !String(work).includes("[native code]");
        // Siblings run in turn, and this method spans one turn.
        if (hasCallback) intercept(nested, "acquireConnection", (run) => scope.nest(run));
        intercept(nested, "savepoint", (begin) => {
          guardClient(nested.trxClient);
          return begin();
        });
        return nested;
      }),
    );
  }
  guardClient(root);
  return { tx, hasServer, limitsRollback: true, remove: callingEach(removers) };
}

/** After a rollback by SQLite, as with RAISE(ROLLBACK), later statements would commit separately. */
async function sendToSqlite(
  database: unknown,
  statement: unknown,
  scope: TransactionScope,
  send: () => unknown,
): Promise<unknown> {
  // Knex would report the failure of its own ROLLBACK instead of the cause.
  if (statement === "ROLLBACK") return hasLeftTransaction(database) ? undefined : await send();
  if (!scope.isOpen) return await send();
  // The error of a concurrent statement may still be on its way.
  if (hasLeftTransaction(database)) await scope.drain();
  refuseOutsideTransaction(database, scope);
  try {
    return await send();
  } catch (error) {
    if (hasLeftTransaction(database)) scope.fate.noteEnd("rolled back", error);
    throw error;
  }
}

/** Knex and Sequelize return the connection to the pool even if their COMMIT fails, so it is too late to refuse that. */
function refuseCommit(tx: object, scope: TransactionScope): () => void {
  return intercept(tx, "commit", (proceed) =>
    !scope.isOpen && scope.isCalledByOwner()
      ? proceed()
      : Promise.reject(scope.refusal() ?? scope.fate.refuseControl()),
  );
}

/**
 * For the same reason, their own ROLLBACK must reach the server, whichever branch has caused it. `isOwn` tells it from
 * the callback's text.
 */
async function admitUnlessEnding(
  scope: TransactionScope,
  statement: unknown,
  isOwn: boolean,
  send: () => unknown,
): Promise<unknown> {
  const isOwners = !scope.isOpen && scope.isCalledByOwner();
  return await (isOwners || !isOwn || !isCommitOrRollback(statement) ? scope.admitShared(statement, send) : send());
}

/** Sequelize accepts statements until it sends its COMMIT or ROLLBACK. They all pass the instance's `query`. */
function guardSequelize(tx: SequelizeTransaction, scope: TransactionScope, hasServer: boolean): Guard {
  const { sequelize } = tx;
  if (tx.parent) fixName(tx, tx.name);
  endSavepointsWith(tx, tx, scope);
  /** The savepoints that the callback ends itself. A statement in an unrelated savepoint is that of another branch. */
  const manual = new Set<SequelizeTransaction>();
  const removeFromQuery = intercept(sequelize, "query", (proceed, [statement, options]) => {
    const ambient = sequelize.constructor["_cls"]?.get("transaction");
    const { transaction = ambient, completesTransaction } = Object(options) as Record<string, unknown>;
    if (!isWithin(transaction, tx)) return proceed();
    for (const savepoint of manual) {
      if (isWithin(transaction, savepoint) || isWithin(savepoint, transaction)) continue;
      scope.savepoints.share(savepoint.name);
      manual.delete(savepoint);
    }
    return admitUnlessEnding(scope, statement, completesTransaction === true, proceed);
  });
  const removeFromTransaction = intercept(sequelize, "transaction", (proceed, [options, work]) => {
    const { transaction } = Object(options) as Record<string, unknown>;
    if (!isWithin(transaction, tx)) return proceed();
    if (typeof work === "function") return scope.nest(proceed);
    return (proceed() as Promise<SequelizeTransaction>).then((savepoint) => {
      manual.add(savepoint);
      return savepoint;
    });
  });
  scope.fate.commit = "unsent";
  // With `useCLS`, statements find their transaction in the async context. If Sequelize removed it there after a
  // rollback, the callback's later statements would commit separately. Commit hooks rely on that removal.
  if ("_clearCls" in tx) intercept(tx, "_clearCls", (proceed) => (tx.finished === "rollback" ? undefined : proceed()));
  return { tx, hasServer, remove: callingEach([removeFromQuery, removeFromTransaction, refuseCommit(tx, scope)]) };
}

function isWithin(transaction: unknown, outer: unknown): boolean {
  return (
    Boolean(transaction) && (transaction === outer || isWithin((transaction as SequelizeTransaction).parent, outer))
  );
}

/** Sequelize reuses names and renames a savepoint after its child, so its rollback could reach the wrong savepoint. */
function fixName(savepoint: unknown, name: string): void {
  Object.defineProperty(savepoint, "name", { configurable: true, get: () => name, set() {} });
}

/** Sequelize refuses the statements of a finished transaction, but not those of its savepoints. */
function endSavepointsWith(root: SequelizeTransaction, parent: SequelizeTransaction, scope: TransactionScope): void {
  intercept(parent.savepoints, "push", (proceed, [savepoint]) => {
    if (root.finished !== undefined) {
      scope.refuseAfterRollback();
      scope.close("ended");
      scope.assertOpen();
    }
    fixName(savepoint, `holdfast_nested_${nextSavepointId++}`);
    let finished: string | undefined;
    Object.defineProperty(savepoint, "finished", {
      configurable: true,
      get: () => finished ?? root.finished,
      set(state: string) {
        finished = state;
      },
    });
    // After a deadlock it fails without a statement, and its error must not replace that of the deadlock.
    intercept(savepoint as object, "commit", (commit) => scope.track(commit()));
    endSavepointsWith(root, savepoint as SequelizeTransaction, scope);
    return proceed();
  });
}
