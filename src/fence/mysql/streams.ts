/**
 * A MySQL server regards a session as idle once a result is in the socket's buffers. The client may stream that result
 * for much longer, and a heartbeat waits behind it. This module lets the fence send statements around each stream, and
 * passes on the failures that only those statements or a heartbeat receive.
 */
import type { EventEmitter } from "node:events";
import type { Readable } from "node:stream";
import { systemClock } from "../../runtime/clock.ts";
import { asKyselyQuery } from "../adapters/statement-forms.ts";
import { isConflict } from "../transaction/outcome.ts";

/** How long a stream of Kysely may yield nothing before its connection is checked. */
const SILENCE_MS = 1_000;

export interface StreamHooks {
  /** Returns the statements to run immediately before a stream. */
  readonly before: () => readonly string[];
  /** Returns at least one statement to run immediately after it. */
  readonly after: () => readonly string[];
  readonly heartbeat: string;
  /**
   * Set when one of these statements reports a rollback. Galera can abort an idle transaction. It tells only the next
   * statement, and would commit each later one separately, so the connection then refuses them.
   */
  rollbackError?: unknown;
}

type Method = (...parameters: unknown[]) => unknown;

/** The callback API, which all libraries use for streams. */
interface DriverConnection extends EventEmitter, Record<"query" | "execute" | "addCommand", Method> {
  /** The socket. */
  readonly stream: Readable;
}

interface DriverCommand extends EventEmitter {
  stream: (options?: unknown) => Readable;
}

interface KyselyConnection {
  executeQuery: (query: unknown, ...rest: unknown[]) => Promise<unknown>;
  streamQuery: (...parameters: unknown[]) => AsyncIterable<unknown>;
}

interface Transaction {
  /** mysql2/promise and Sequelize. */
  readonly connection?: unknown;
  /** Drizzle. */
  readonly session?: { readonly client?: { readonly connection?: unknown } };
  /** TypeORM. */
  readonly queryRunner?: { readonly databaseConnection?: unknown };
  /** Knex, whose transaction always returns the same connection. */
  readonly client?: { readonly transacting?: boolean; acquireConnection(): Promise<unknown> };
  /** Kysely. */
  getExecutor?(): { provideConnection<T>(use: (connection: KyselyConnection) => Promise<T>): Promise<T> };
}

/**
 * The hooks of each wrapped connection. The wrappers stay, because a library can pass the connection to the next
 * transaction before the callback of this one has ended.
 */
const hooked = new WeakMap<object, StreamHooks | undefined>();

/** Resolves to a function that removes the hooks, or to undefined for an unknown library. */
export async function hookStreams(tx: unknown, hooks: StreamHooks): Promise<(() => void) | undefined> {
  const connection = await connectionOf(Object(tx) as Transaction);
  if (connection === undefined) return undefined;
  if (!hooked.has(connection)) {
    if ("streamQuery" in connection) wrapKysely(connection);
    else wrapDriver(connection);
  }
  hooked.set(connection, hooks);
  return () => {
    if (hooked.get(connection) === hooks) hooked.set(connection, undefined);
  };
}

async function connectionOf(tx: Transaction): Promise<DriverConnection | KyselyConnection | undefined> {
  if (tx.getExecutor !== undefined) return await tx.getExecutor()?.provideConnection(async (connection) => connection);
  const inner =
    tx.client?.transacting === true
      ? await tx.client.acquireConnection()
      : (tx.queryRunner?.databaseConnection ?? tx.session?.client?.connection ?? tx.connection);
  return [tx, inner].find((each): each is DriverConnection => "addCommand" in Object(each));
}

function wrapDriver(connection: DriverConnection): void {
  for (const method of ["query", "execute"] as const) {
    const send = connection[method].bind(connection);
    connection[method] = (...parameters) => {
      const hooks = hooked.get(connection);
      if (hooks === undefined) return send(...parameters);
      // With a callback, the driver reads the whole result at once.
      const index = parameters.findIndex((each) => typeof each === "function");
      if (index === -1) return startStream(connection, hooks, () => send(...parameters) as DriverCommand);
      if (textOf(parameters[0]) !== hooks.heartbeat) return send(...parameters);
      const callback: Method = (error, ...results) => {
        closeAfterRollback(connection, hooks, error);
        return (parameters[index] as Method)(error, ...results);
      };
      return send(...parameters.with(index, callback));
    };
  }
}

function startStream(connection: DriverConnection, hooks: StreamHooks, start: () => DriverCommand): DriverCommand {
  let fail: ((error: unknown) => void) | undefined;
  const check = (error: unknown): void => {
    closeAfterRollback(connection, hooks, error);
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

/** Only a closed socket stops the statements that the driver has already queued. */
function closeAfterRollback(connection: DriverConnection, hooks: StreamHooks, error: unknown): void {
  if (hooks.rollbackError !== undefined || !isConflict(error)) return;
  hooks.rollbackError = error;
  connection.on("error", () => {});
  connection.stream.destroy();
}

/** Kysely keeps the driver's connection private. It sends one statement or stream at a time. */
function wrapKysely(connection: KyselyConnection): void {
  const execute = connection.executeQuery.bind(connection);
  const stream = connection.streamQuery.bind(connection);
  const sendOwn = (hooks: StreamHooks, statement: string): Promise<unknown> =>
    execute(asKyselyQuery(statement, [])).catch((error: unknown) => {
      if (isConflict(error)) hooks.rollbackError ??= error;
      throw error;
    });

  connection.executeQuery = async (query, ...rest) => {
    const hooks = hooked.get(connection);
    if (hooks === undefined) return await execute(query, ...rest);
    assertNotRolledBack(hooks);
    return await (textOf(query) === hooks.heartbeat ? sendOwn(hooks, hooks.heartbeat) : execute(query, ...rest));
  };
  connection.streamQuery = async function* (...parameters) {
    const hooks = hooked.get(connection);
    if (hooks === undefined) return yield* stream(...parameters);
    try {
      // A server without named locks refuses some of these statements.
      for (const statement of hooks.before()) await sendOwn(hooks, statement).catch(() => {});
      assertNotRolledBack(hooks);
      return yield* whileConnected(stream(...parameters), () => sendOwn(hooks, hooks.heartbeat));
    } finally {
      for (const statement of hooks.after()) await sendOwn(hooks, statement).catch(() => {});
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

export function assertNotRolledBack({ rollbackError }: StreamHooks): void {
  if (rollbackError !== undefined) throw rollbackError;
}

/** Whether mysql2 reports a closed connection. Drizzle wraps that error. */
export function isDisconnection(error: unknown): boolean {
  const { fatal, cause } = Object(error) as { fatal?: unknown; cause?: { fatal?: unknown } };
  return fatal === true || cause?.fatal === true;
}

function textOf(query: unknown): unknown {
  return (query as { sql?: unknown } | null | undefined)?.sql ?? query;
}
