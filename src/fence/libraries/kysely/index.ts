/** Kysely 0.24 and later. */
import { EventEmitter } from "node:events";
import { checkKnown } from "../../../config/known-options.ts";
import { type Body, checkClient, createAdapter, type SqlAdapter } from "../../adapters/adapter.ts";
import type { Libraries, Library } from "../../transaction/library.ts";
import { intercept, type Method } from "../../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";
import { ignoreSessionErrors } from "../pg/session-errors.ts";
import { asKyselyMysqlConnection, asKyselyQuery, kyselyConnectionOf } from "./connection.ts";

interface KyselyTransaction {
  withPlugin(plugin: object): KyselyTransaction;
  getExecutor(): { provideConnection(use: (connection: object) => Promise<unknown>): Promise<unknown> };
}

interface Builder<Tx, Level> {
  setIsolationLevel(level: Level): { execute(body: Body<Tx>): PromiseLike<unknown> };
  execute(body: Body<Tx>): PromiseLike<unknown>;
}

export const kysely: Library = {
  errors: { afterCommit: /already committed/ },
  isTransaction,
  guard: (tx, scope) =>
    isTransaction(tx) && "getExecutor" in tx ? guardKysely(tx as KyselyTransaction, scope) : undefined,
  connectionOf: kyselyConnectionOf,
  asMysqlConnection: asKyselyMysqlConnection,
};

function isTransaction(tx: { readonly isTransaction?: unknown }): boolean {
  return tx.isTransaction === true;
}

export function kyselyAdapter<Tx extends { executeQuery(query: never): unknown }, Level>(
  libraries: Libraries,
  db: { transaction(): Builder<Tx, Level> },
  options: { pool: object | undefined; isolationLevel?: Level | undefined },
): SqlAdapter<Tx> {
  checkClient(libraries, db, "executeQuery", "a Kysely instance of version 0.24 or later");
  if (!("pool" in Object(options)))
    throw new TypeError("the Kysely adapter requires the dialect's pool: kysely(db, { pool })");
  checkKnown(options, ["isolationLevel", "pool"]);
  const { pool, isolationLevel: level } = options;
  ignoreSessionErrors(pool);
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client: db,
    canEndSession: pool instanceof EventEmitter,
    begin: (body) => (level === undefined ? db.transaction() : db.transaction().setIsolationLevel(level)).execute(body),
    query: (tx, text, values) => tx.executeQuery(asKyselyQuery(text, values) as never),
    hasServer: pool instanceof EventEmitter,
  });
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
