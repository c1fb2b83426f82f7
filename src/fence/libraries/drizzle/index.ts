/** Drizzle for PostgreSQL and MySQL. Its session holds the transaction of a driver. */
import { EventEmitter } from "node:events";
import { checkKnown } from "../../../config/known-options.ts";
import {
  type Body,
  checkClient,
  createAdapter,
  sharedSessionError,
  type SqlAdapter,
  type Values,
} from "../../adapters/adapter.ts";
import { asTemplate } from "../../adapters/statement-forms.ts";
import type { Libraries, Library } from "../../transaction/library.ts";
import { intercept, type Method } from "../../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";
import { isPgClient } from "../pg/objects.ts";
import { ignoreSessionErrors } from "../pg/session-errors.ts";
import { confinedToSession, isVersion3, type Session } from "../postgres-js/session.ts";
import { releasingOnFailedBegin } from "./pool-leak.ts";

interface DrizzleTransaction {
  readonly nestedIndex?: number;
  readonly session?: { client?: unknown };
}

/** The library ignores other options, such as a misspelled `isolationLevel`. */
const DRIZZLE_OPTIONS = ["isolationLevel", "accessMode", "deferrable", "withConsistentSnapshot"];

export const drizzle: Library = {
  isTransaction: (client) => "nestedIndex" in client,
  confine: (transaction) => confinedToSession(transaction, confineClient),
  ignoreSessionErrors: (tx: DrizzleTransaction) => ignoreSessionErrors(tx.session?.client),
  guard(tx: DrizzleTransaction, scope, libraries) {
    const isDrizzle = "nestedIndex" in tx && "client" in Object(tx.session);
    return isDrizzle ? guardDrizzle(tx as Required<DrizzleTransaction>, scope, libraries) : undefined;
  },
  isSavepoint: (tx: DrizzleTransaction) => (tx.nestedIndex ?? 0) > 0,
  connectionOf: (tx: DrizzleTransaction) => (Object(tx.session?.client) as { connection?: unknown }).connection,
};

export function drizzleAdapter<Sql, Tx extends { execute(query: Sql): unknown }, Options>(
  libraries: Libraries,
  db: { transaction(body: Body<Tx>, options?: Options): PromiseLike<unknown>; $client?: unknown },
  sql: (strings: TemplateStringsArray, ...values: Values) => Sql,
  options?: Options,
): SqlAdapter<Tx> {
  checkClient(libraries, db, "execute", "a Drizzle database for PostgreSQL or MySQL");
  if (typeof sql !== "function") throw new TypeError("the Drizzle adapter requires the sql tag: drizzle(db, sql)");
  checkKnown(options as object | undefined, DRIZZLE_OPTIONS);
  const client = Object(db.$client) as object;
  const isMysqlConnection = "beginTransaction" in client;
  if (isPgClient(client) || isMysqlConnection) throw sharedSessionError("Drizzle");
  ignoreSessionErrors(client);
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client: db,
    canEndSession: client instanceof EventEmitter,
    begin: releasingOnFailedBegin<Tx>(client, (body) => db.transaction(body, options)),
    query: (tx, text, values) => tx.execute(sql(...asTemplate(text, values))),
  });
}

/** Replaces the session's client if it is a transaction of postgres.js 3. */
function confineClient<Tx>(tx: Tx, postgresJs: Session): Tx | undefined {
  const { session } = Object(tx) as DrizzleTransaction;
  if (!isVersion3(session?.client)) return undefined;
  session.client = postgresJs.confine(session.client);
  return tx;
}

/** Drizzle sends its COMMIT through `tx`, so the callback receives a copy whose session has a guarded client. */
async function guardDrizzle(
  tx: Required<DrizzleTransaction>,
  scope: TransactionScope,
  libraries: Libraries,
): Promise<Guard | undefined> {
  const guard = await libraries.guard(tx.session.client, scope);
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
