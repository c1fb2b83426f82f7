/** Knex 0.20.11 and later. */
import { checkKnown } from "../../config/known-options.ts";
import { type Body, checkClient, createAdapter, type SqlAdapter, type Values } from "../adapters/adapter.ts";
import { asPositional } from "../adapters/statement-forms.ts";
import type { Libraries, Library } from "../transaction/library.ts";
import { callingEach, hasMethods, intercept, type Method } from "../transaction/scope/intercept.ts";
import { admitUnlessEnding, bluebirdError, refuseCommit } from "../transaction/scope/refusals.ts";
import type { Guard, TransactionScope } from "../transaction/scope/scope.ts";
import { hasLeftTransaction, refuseOutsideTransaction } from "./sqlite/guard.ts";

interface KnexTransaction {
  readonly isTransaction?: unknown;
  readonly parentTransaction?: unknown;
  /** The client of a transaction only returns a promise of the connection that it already has. */
  readonly client?: { readonly transacting?: boolean; acquireConnection(): unknown };
  isCompleted?(): boolean;
}

/** The library ignores other options, such as a misspelled `isolationLevel`. */
const KNEX_OPTIONS = "isolationLevel readOnly connection doNotRejectOnRollback enforceForeignCheck userParams".split(
  " ",
);

export const knex: Library = {
  // The message of a failed statement begins with its text.
  errors: { afterCommit: /^COMMIT\b|already complete/ },
  isTransaction: (client: KnexTransaction) => client.isTransaction === true,
  refuseUnsupported(tx) {
    if (hasMethods(connectionOf(tx), ["tap"])) throw bluebirdError("Knex 0.20.11");
  },
  async guard(tx: KnexTransaction, scope, libraries) {
    if (tx.isTransaction !== true || tx.client?.transacting !== true) return undefined;
    return guardKnex(tx, tx.client, scope, await libraries.isOnServer(tx));
  },
  isOpen: (tx: KnexTransaction) => tx.isCompleted !== undefined && !tx.isCompleted(),
  isSavepoint: (tx: KnexTransaction) => tx.parentTransaction !== undefined,
  // Knex sets this just after it has sent the COMMIT or ROLLBACK.
  hasFinished: (tx: KnexTransaction) => tx.isCompleted?.() === true,
  releasesEarly: (tx) => "isCompleted" in tx,
  connectionOf,
};

function connectionOf({ client }: KnexTransaction): unknown {
  return client?.transacting === true ? client.acquireConnection() : undefined;
}

export function knexAdapter<Tx extends { raw(sql: string, values: Values): unknown }, Options>(
  libraries: Libraries,
  db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown> },
  options?: Options,
): SqlAdapter<Tx> {
  checkClient(libraries, db, "raw", "a Knex instance");
  checkKnown(options as object | undefined, KNEX_OPTIONS);
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client: db,
    canEndSession: true,
    begin: (body) => db.transaction(body, options),
    query: (tx, text, values) => tx.raw(...asPositional(text, values)),
  });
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
