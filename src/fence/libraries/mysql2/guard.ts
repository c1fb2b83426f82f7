/** A driver's transaction is a connection that outlives it, so the callback receives a view that ends with its scope. */
import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import { nextTick } from "../../../runtime/clock.ts";
import { guardPostgresJs } from "../postgres-js/session.ts";
import { isMysql2, type Mysql2Connection } from "../../transaction/mysql/connection.ts";
import { intercepted, type Interceptor, type Method, viewOf } from "../../transaction/scope/intercept.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";
import { guardSqlite } from "../sqlite/guard.ts";

const MYSQL_METHODS = ["query", "execute", "beginTransaction", "commit", "rollback", "changeUser", "reset"];

/** Returns undefined for an object of any other library. */
export function guardDriver(tx: object, scope: TransactionScope): Guard | undefined {
  if ("connectionParameters" in tx) return { tx: pgView(tx, scope), hasServer: true };
  if (isMysql2(tx)) return { tx: mysql2View(tx, scope), hasServer: true };
  if ("execute" in tx && "connection" in tx && isMysql2(tx.connection))
    return { tx: mysql2PromiseView(tx, tx.connection, scope), hasServer: true };
  if ("exec" in tx && "loadExtension" in tx) return guardSqlite(tx, scope);
  if ("exec" in tx && "listen" in tx && "closed" in tx) return { tx: pgliteView(tx, scope), hasServer: true };
  return guardPostgresJs(tx, scope);
}

/** `fail` reports the refusal as the driver would report an error of the statement. */
function whileOpen(scope: TransactionScope, fail: (error: Error, parameters: unknown[]) => unknown): Interceptor {
  return (proceed, parameters) => {
    const refusal = scope.refusal(parameters[0]);
    return refusal === undefined ? scope.observe(parameters[0], proceed) : fail(refusal, parameters);
  };
}

function reject(error: Error): Promise<never> {
  return Promise.reject(error);
}

function callbackIn(parameters: unknown[]): Method | undefined {
  return parameters.find((each): each is Method => typeof each === "function");
}

function pgView(client: object, scope: TransactionScope): object {
  return viewOf(client, intercepted(client, ["query"], whileOpen(scope, failPgQuery)));
}

function failPgQuery(refusal: Error, parameters: unknown[]): unknown {
  const query = Object(parameters[0]) as Partial<Record<"callback" | "handleError", Method | undefined>>;
  const callback = callbackIn(parameters) ?? query.callback;
  if (!("submit" in query)) return callback === undefined ? Promise.reject(refusal) : nextTick(() => callback(refusal));
  // A cursor or a stream. It must not receive the real connection.
  query.callback ??= callback;
  nextTick(() => query.handleError?.(refusal, { sync() {} }));
  return query;
}

function pgliteView(tx: object, scope: TransactionScope): object {
  const guard = whileOpen(scope, reject);
  return viewOf(tx, {
    ...intercepted(tx, ["query", "exec"], guard),
    ...intercepted(tx, ["sql"], (proceed, [strings]) => guard(proceed, [(strings as string[]).join(" ? ")])),
    ...intercepted(tx, ["rollback"], (proceed) => guard(proceed, ["ROLLBACK"])),
  });
}

/** A logger's `query` is bound to the real object, so it would not use the view of the inner connection. */
function mysql2PromiseView(tx: object, connection: Mysql2Connection, scope: TransactionScope): object {
  const guarded = intercepted(tx, ["query", "execute"], whileOpen(scope, reject));
  return viewOf(tx, { ...guarded, connection: mysql2View(connection, scope) }, "view");
}

/** The callback API, on which mysql2/promise is built. */
function mysql2View(connection: Mysql2Connection, scope: TransactionScope): object {
  const guard = whileOpen(scope, failMysql2Command);
  const prepare: Interceptor = (proceed, parameters) => {
    const callback = callbackIn(parameters);
    parameters[1] = (error: unknown, statement?: object) =>
      callback?.(error, statement && viewOf(statement, intercepted(statement, ["execute"], guard)));
    return guard(proceed, parameters);
  };
  const view: object = viewOf(connection, {
    ...intercepted(connection, MYSQL_METHODS, guard),
    ...intercepted(connection, ["prepare"], prepare),
    ...intercepted(connection, ["promise"], (proceed) => Object.assign(proceed() as object, { connection: view })),
  });
  return view;
}

function failMysql2Command(error: Error, parameters: unknown[]): unknown {
  const command = new EventEmitter();
  const callback = callbackIn(parameters);
  nextTick(() => {
    if (callback === undefined) command.emit("error", error);
    else callback(error);
    command.emit("end");
  });
  function stream(): Readable {
    command.on("error", () => {});
    const rows: Readable = new Readable({ read: () => void rows.destroy(error) });
    return rows;
  }
  return Object.assign(command, { stream });
}
