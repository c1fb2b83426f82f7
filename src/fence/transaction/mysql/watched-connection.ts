/** Routes the statements of each MySQL driver's connection into a `Lane`. */
import { errorMonitor, EventEmitter } from "node:events";
import { asKyselyQuery } from "../../adapters/statement-forms.ts";
import type { Fate } from "../scope/fate.ts";
import { intercept, type Method } from "../scope/intercept.ts";
import { textOf } from "../scope/ending.ts";
import { isMysql2, type KyselyConnection, type Mysql2Connection, mysqlConnectionOf } from "./connection.ts";
import { Lane, type Watching } from "./lane.ts";

interface Mysql2Command extends EventEmitter {
  onResult?: Method;
  readonly sql?: string;
  readonly statement?: { readonly query: string };
}

/** A connection of the packages mysql and mariadb. */
type OtherConnection = Record<"query", Method>;

/** The interceptors stay, because a library can pass the connection on before the callback has ended. */
const lanes = new WeakMap<object, Lane>();

/**
 * Reports to `fate` if the transaction `tx` ends. Resolves to undefined unless it is on MySQL. Otherwise call `drain`
 * on the result before reading `fate`, and `stop` before the library ends the transaction.
 */
export async function watchConnection(tx: unknown, fate: Fate): Promise<Watching | undefined> {
  const connection = await mysqlConnectionOf(tx);
  if (connection === undefined) return undefined;
  const lane = lanes.get(connection) ?? laneFor(connection);
  lanes.set(connection, lane);
  return lane.watch(tx, fate);
}

function laneFor(connection: object): Lane {
  if (isMysql2(connection)) return mysql2Lane(connection);
  return "streamQuery" in connection ? kyselyLane(connection as KyselyConnection) : otherLane(connection as never);
}

/** Every method of mysql2, including those of its prepared statements, adds a command to the connection. */
function mysql2Lane(connection: Mysql2Connection): Lane {
  const addCommand = connection.addCommand.bind(connection);
  let failRunning: ((error: unknown) => void) | undefined;
  // After `destroy`, the driver may report nothing more about the running command.
  intercept(connection, "close", (proceed) => {
    failRunning?.(closedError());
    return proceed();
  });

  /** Rejects with the command's error. Its callback then has not been called. */
  async function dispatch(command: Mysql2Command): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const { onResult } = command;
    let hasEnded = false;
    let hasFailed = false;
    failRunning = (error) => {
      // The connection can close between the end of the command and the call of its callback.
      if (hasEnded) return;
      hasFailed = true;
      reject(error);
    };
    command.once("end", () => {
      hasEnded = true;
      resolve();
    });
    // mysql2 tells a command without a callback nothing about a closed connection.
    if (onResult === undefined) for (const emitter of [command, connection]) emitter.on(errorMonitor, reject);
    else {
      command.onResult = (error, ...results) => {
        // The statement continues after a timeout of the client.
        const isFinal = Boolean(error) && (error as { code?: unknown }).code !== "PROTOCOL_SEQUENCE_TIMEOUT";
        if (isFinal) reject(error);
        else if (!hasFailed) onResult.call(command, error, ...results);
      };
    }
    // `end` replaces `addCommand` at once, but lets the earlier commands run.
    if (connection.stream.writable && !connection["_closing"]) addCommand(command);
    else reject(closedError());
    await promise.finally(() => {
      failRunning = undefined;
      connection.off(errorMonitor, reject);
    });
  }

  const { createQuery } = connection.constructor as unknown as Record<"createQuery", Method>;
  const lane = new Lane(
    (sql) =>
      new Promise((resolve, reject) => {
        const onResult = (_: unknown, rows: unknown): void => resolve(rows);
        dispatch(createQuery(sql, undefined, onResult, connection.config) as Mysql2Command).catch(reject);
      }),
  );
  intercept(connection, "addCommand", (proceed, parameters) => {
    const command = parameters[0] as Mysql2Command;
    if (lane.isBypassed) return proceed();
    const { onResult } = command;
    let wasSent = false;
    function send(): Promise<void> {
      wasSent = true;
      return dispatch(command);
    }
    function fail(error: unknown): void {
      if (onResult !== undefined) return callOutside(() => onResult.call(command, error));
      if (wasSent) return;
      // The transaction rejects anyway, so a stream without a listener need not crash.
      command.on("error", () => {}).emit("error", error);
      command.emit("end");
    }
    lane.enqueue(textOfCommand(command), send, fail).catch(() => {});
    return command;
  });
  return lane;
}

/** The error that mysql2 itself gives a command on a closed connection. */
function closedError(): Error {
  return Object.assign(new Error("Can't add new command when connection is in closed state"), { fatal: true });
}

/** A reset of the session rolls back. The other commands without text cannot end a transaction. */
function textOfCommand(command: Mysql2Command): string {
  if (["ResetConnection", "ChangeUser"].includes(command.constructor.name)) return "ROLLBACK";
  return command.sql ?? command.statement?.query ?? "";
}

/** An exception of the application's callback remains uncaught, as in the driver, and does not stop the lane. */
function callOutside(callback: () => unknown): void {
  queueMicrotask(callback);
}

function kyselyLane(connection: KyselyConnection): Lane {
  const executeQuery = connection.executeQuery.bind(connection);
  const lane = new Lane((sql) => executeQuery(asKyselyQuery(sql, [])));
  intercept(connection, "executeQuery", (proceed, [query]) => {
    if (lane.isBypassed) return proceed();
    return lane.enqueue(textOf(query), async () => await proceed());
  });
  // Kysely sends nothing else during a stream, so it enters the lane only with its error.
  intercept(connection, "streamQuery", async function* (proceed) {
    try {
      yield* proceed() as AsyncIterable<unknown>;
    } catch (error) {
      await lane.enqueue("", () => Promise.reject(error));
    }
  });
  return lane;
}

/** These drivers take a callback, or return a promise if they have `queryStream`. A stream passes unwatched. */
function otherLane(connection: OtherConnection): Lane {
  const query = connection.query.bind(connection);
  const lane = new Lane(
    (sql) =>
      new Promise((resolve, reject) => {
        const result = query(sql, [], (error: unknown, rows: unknown) => (error ? reject(error) : resolve(rows)));
        if (result instanceof Promise) result.then(resolve, reject);
      }),
  );
  for (const method of ["query", "execute"].filter((each) => each in connection)) {
    intercept(connection, method, (proceed, parameters) => {
      const sql = textOf(parameters[0]);
      const callback = parameters.at(-1);
      if (lane.isBypassed) return proceed();
      if (typeof callback !== "function")
        return "queryStream" in connection ? lane.enqueue(sql, async () => await proceed()) : proceed();
      const send = (): Promise<unknown[]> =>
        new Promise((resolve, reject) => {
          parameters[parameters.length - 1] = (error: unknown, ...results: unknown[]) =>
            error ? reject(error) : resolve(results);
          proceed();
        });
      const report = (...outcome: unknown[]): void => callOutside(() => callback(...outcome));
      lane.enqueue(sql, send).then((results) => report(null, ...results), report);
      return new EventEmitter();
    });
  }
  return lane;
}
