/** Sends the fence's statements around each stream of mysql2, and ends the streams that a callback leaves open. */
import type { EventEmitter } from "node:events";
import type { Readable } from "node:stream";
import type { StreamHooks } from "../../sql/held-session.ts";
import type { HookSlot } from "../../transaction/mysql/connection.ts";
import { isCommitOrRollback } from "../../transaction/scope/ending.ts";
import { hasMethods, intercept } from "../../transaction/scope/intercept.ts";
import type { Streams } from "../../transaction/scope/streams.ts";
import { isDisconnection, type Mysql2Connection } from "./connection.ts";

interface DriverCommand extends EventEmitter {
  stream: (options?: unknown) => Readable;
  readonly _connection?: { resume(): void };
}

/** A query of mysql2 or mysql can become a stream. */
export function trackCommand(result: unknown, streams: Streams): boolean {
  if (!hasMethods(result, ["stream", "emit"])) return false;
  const command = result as DriverCommand;
  // Older drivers stay paused.
  const resume = (): void => command.removeAllListeners("result")["_connection"]?.resume();
  intercept(command, "stream", (open) => streams.add(open(), resume));
  return true;
}

export function wrapMysql2Streams(connection: Mysql2Connection, slot: HookSlot): void {
  for (const method of ["query", "execute"] as const) {
    const send = connection[method].bind(connection);
    connection[method] = (...parameters) => {
      const { hooks } = slot;
      if (hooks === undefined) return send(...parameters);
      if (hooks.beforeRelease !== undefined && isCommitOrRollback(parameters[0])) {
        slot.hooks = undefined;
        connection.query(hooks.beforeRelease, () => {});
      }
      // With a callback, the driver reads the whole result at once.
      if (parameters.some((each) => typeof each === "function")) return send(...parameters);
      return startStream(connection, hooks, () => send(...parameters) as DriverCommand);
    };
  }
}

function startStream(connection: Mysql2Connection, hooks: StreamHooks, start: () => DriverCommand): DriverCommand {
  let fail: ((error: unknown) => void) | undefined;
  const check = (error: unknown): void => {
    // A closed connection calls back at once, before the application has added its listeners.
    if (isDisconnection(error)) queueMicrotask(() => fail?.(error));
  };
  for (const statement of hooks.before()) connection.query(statement, check);
  try {
    const command = start();
    fail = failerOf(command);
    return command;
  } finally {
    for (const statement of hooks.after()) connection.query(statement, check);
  }
}

/** mysql2 does not tell a stream that its connection has closed, so the reader would wait forever. */
function failerOf(command: DriverCommand): (error: unknown) => void {
  let hasEnded = false;
  let readable: Readable | undefined;
  const stream = command.stream.bind(command);
  command.stream = (options) => (readable = stream(options));
  command.once("end", () => (hasEnded = true));
  return (error) => {
    if (hasEnded) return;
    hasEnded = true;
    // The transaction rejects anyway, so a reader without a listener need not crash.
    for (const emitter of [command, readable]) emitter?.on("error", () => {});
    command.emit("error", error);
    command.emit("end");
  };
}
