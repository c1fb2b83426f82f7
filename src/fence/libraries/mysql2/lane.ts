/** Routes the commands of a connection of mysql2 into a `Lane`. */
import { errorMonitor, type EventEmitter } from "node:events";
import { callOutside, Lane } from "../../transaction/mysql/lane.ts";
import { intercept, type Method } from "../../transaction/scope/intercept.ts";
import type { Mysql2Connection } from "./connection.ts";

interface Mysql2Command extends EventEmitter {
  onResult?: Method;
  readonly sql?: string;
  readonly statement?: { readonly query: string };
}

/** Every method of mysql2, including those of its prepared statements, adds a command to the connection. */
export function mysql2Lane(connection: Mysql2Connection): Lane {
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
