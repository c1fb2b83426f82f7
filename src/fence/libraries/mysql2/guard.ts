/** A transaction of mysql2 is a connection that outlives it, so the callback receives a view that ends with its scope. */
import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import { nextTick } from "../../../runtime/clock.ts";
import { intercepted, type Interceptor, viewOf } from "../../transaction/scope/intercept.ts";
import { callbackIn, rejectStatement, whileOpen } from "../../transaction/scope/refusals.ts";
import type { Guard, TransactionScope } from "../../transaction/scope/scope.ts";
import { isMysql2, type Mysql2Connection } from "./connection.ts";

const MYSQL_METHODS = ["query", "execute", "beginTransaction", "commit", "rollback", "changeUser", "reset"];

export function guardMysql2(tx: object, scope: TransactionScope): Guard | undefined {
  if (isMysql2(tx)) return { tx: mysql2View(tx, scope), hasServer: true };
  if ("execute" in tx && "connection" in tx && isMysql2(tx.connection))
    return { tx: mysql2PromiseView(tx, tx.connection, scope), hasServer: true };
  return undefined;
}

/** A logger's `query` is bound to the real object, so it would not use the view of the inner connection. */
function mysql2PromiseView(tx: object, connection: Mysql2Connection, scope: TransactionScope): object {
  const guarded = intercepted(tx, ["query", "execute"], whileOpen(scope, rejectStatement));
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
