/** Watches and hooks a MySQL connection of Kysely. */
import { systemClock } from "../../../runtime/clock.ts";
import type { Values } from "../../adapters/adapter.ts";
import type { HookSlot, MysqlConnection } from "../../transaction/mysql/connection.ts";
import { Lane } from "../../transaction/mysql/lane.ts";
import { textOf } from "../../transaction/scope/ending.ts";
import { intercept } from "../../transaction/scope/intercept.ts";
import { isDisconnection } from "../mysql2/connection.ts";

/** How long a stream of Kysely may yield nothing before its connection is checked. */
const SILENCE_MS = 1_000;

/** Kysely keeps the driver's connection private. It sends one statement or stream at a time. */
interface KyselyConnection {
  executeQuery: (query: unknown, ...rest: unknown[]) => Promise<unknown>;
  streamQuery: (...parameters: unknown[]) => AsyncIterable<unknown>;
}

interface KyselyExecutor {
  provideConnection<T>(use: (connection: KyselyConnection) => Promise<T>): Promise<T>;
  compileQuery?(node: object, id: object): { readonly sql: string };
}

function executorOf(tx: object): KyselyExecutor | undefined {
  return (tx as { getExecutor?(): KyselyExecutor | undefined }).getExecutor?.();
}

export function kyselyConnectionOf(tx: object): Promise<KyselyConnection> | undefined {
  return executorOf(tx)?.provideConnection(async (connection) => connection);
}

export function asKyselyMysqlConnection(connection: object, tx: object): MysqlConnection | undefined {
  if (!("streamQuery" in connection) || !quotesLikeMysql(tx)) return undefined;
  const target = connection as KyselyConnection;
  return { target, createLane: () => kyselyLane(target), wrapStreams: (slot) => wrapKyselyStreams(target, slot) };
}

/** What Kysely's `CompiledQuery.raw` returns. */
export function asKyselyQuery(sql: string, parameters: Values): object {
  const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
  return { sql, parameters, query, queryId: { queryId: "holdfast" } };
}

/** A bundler can rename the classes of Kysely's dialects. */
function quotesLikeMysql(tx: object): boolean {
  const name = { kind: "IdentifierNode", name: "name" };
  return executorOf(tx)?.compileQuery?.(name, { queryId: "holdfast" }).sql === "`name`";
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

function wrapKyselyStreams(connection: KyselyConnection, slot: HookSlot): void {
  const stream = connection.streamQuery.bind(connection);
  const send = (statement: string): Promise<unknown> => connection.executeQuery(asKyselyQuery(statement, []));
  connection.streamQuery = async function* (...parameters) {
    const { hooks } = slot;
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

/** mysql2 does not tell a stream that its connection has closed. A `probe` waits behind the stream, and then fails. */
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
