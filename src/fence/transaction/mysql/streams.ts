/**
 * A MySQL server regards a session as idle once a result is in the socket's buffers. The client may stream that result
 * for much longer, and a heartbeat waits behind it. This module lets the fence send statements around each stream.
 */
import type { EventEmitter } from "node:events";
import type { Readable } from "node:stream";
import { systemClock } from "../../../runtime/clock.ts";
import { asKyselyQuery } from "../../adapters/statement-forms.ts";
import { isCommitOrRollback } from "../scope/ending.ts";
import { isMysql2, type KyselyConnection, type Mysql2Connection, mysqlConnectionOf } from "./connection.ts";

/** How long a stream of Kysely may yield nothing before its connection is checked. */
const SILENCE_MS = 1_000;

export interface StreamHooks {
  /** Returns the statements to run immediately before a stream. */
  readonly before: () => readonly string[];
  /** Returns at least one statement to run immediately after it. */
  readonly after: () => readonly string[];
  readonly heartbeat: string;
  /** The statement to run before a COMMIT or ROLLBACK that returns the connection to the pool during the callback. */
  readonly beforeRelease?: string | undefined;
}

interface DriverCommand extends EventEmitter {
  stream: (options?: unknown) => Readable;
}

/**
 * The hooks of each wrapped connection. The wrappers stay, because a library can pass the connection to the next
 * transaction before the callback of this one has ended.
 */
const hooked = new WeakMap<object, StreamHooks | undefined>();

/** Resolves to a function that removes the hooks, or to undefined for an unknown library. */
export async function hookStreams(tx: unknown, hooks: StreamHooks): Promise<(() => void) | undefined> {
  const connection = await mysqlConnectionOf(tx);
  if (connection === undefined || !(isMysql2(connection) || "streamQuery" in connection)) return undefined;
  if (!hooked.has(connection)) {
    if (isMysql2(connection)) wrapDriver(connection);
    else wrapKysely(connection as KyselyConnection);
  }
  hooked.set(connection, hooks);
  return () => {
    if (hooked.get(connection) === hooks) hooked.set(connection, undefined);
  };
}

function wrapDriver(connection: Mysql2Connection): void {
  for (const method of ["query", "execute"] as const) {
    const send = connection[method].bind(connection);
    connection[method] = (...parameters) => {
      const hooks = hooked.get(connection);
      if (hooks === undefined) return send(...parameters);
      if (hooks.beforeRelease !== undefined && isCommitOrRollback(parameters[0])) {
        hooked.set(connection, undefined);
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

function wrapKysely(connection: KyselyConnection): void {
  const stream = connection.streamQuery.bind(connection);
  const send = (statement: string): Promise<unknown> => connection.executeQuery(asKyselyQuery(statement, []));
  connection.streamQuery = async function* (...parameters) {
    const hooks = hooked.get(connection);
    if (hooks === undefined) return yield* stream(...parameters);
    try {
      // A server without named locks refuses some of these statements.
      for (const statement of hooks.before()) await send(statement).catch(() => {});
      return yield* whileConnected(stream(...parameters), () => send(hooks.heartbeat));
    } finally {
      for (const statement of hooks.after()) await send(statement).catch(() => {});
    }
  };
}

/** See `failerOf`. A `probe` waits behind the stream, and fails when the connection closes. */
function whileConnected(rows: AsyncIterable<unknown>, probe: () => Promise<unknown>): AsyncIterable<unknown> {
  const iterator = rows[Symbol.asyncIterator]();
  async function next(): Promise<IteratorResult<unknown>> {
    const { promise, resolve, reject } = Promise.withResolvers<IteratorResult<unknown>>();
    iterator.next().then(resolve, reject);
    const alive = systemClock.stayAlive();
    const timer = systemClock.after(SILENCE_MS, () => {
      probe().catch((error: unknown) => {
        if (isDisconnection(error)) reject(error);
      });
    });
    try {
      return await promise;
    } finally {
      timer.cancel();
      alive.cancel();
    }
  }
  const end = async (): Promise<IteratorResult<unknown>> => ({ done: true, value: await iterator.return?.() });
  return { [Symbol.asyncIterator]: () => ({ next, return: end }) };
}

/** Whether mysql2 reports a closed connection. */
function isDisconnection(error: unknown): boolean {
  return (Object(error) as { fatal?: unknown }).fatal === true;
}
