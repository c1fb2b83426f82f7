/** pg. Its transaction is a connection that outlives it, so the callback receives a view that ends with its scope. */
import { nextTick } from "../../../runtime/clock.ts";
import { checkClient, type Queryable, type SqlAdapter } from "../../adapters/adapter.ts";
import { isolationLevelOf, type IsolationOptions, pooledAdapter } from "../../adapters/pooled.ts";
import type { Libraries, Library } from "../../transaction/library.ts";
import { hasMethods, intercepted, type Method, viewOf } from "../../transaction/scope/intercept.ts";
import { callbackIn, whileOpen } from "../../transaction/scope/refusals.ts";
import type { TransactionScope } from "../../transaction/scope/scope.ts";
import type { Streams } from "../../transaction/scope/streams.ts";
import { isPgClient } from "./objects.ts";
import { ignoreSessionErrors } from "./session-errors.ts";

export const pg: Library = {
  ignoreSessionErrors,
  guard: (tx, scope) => ("connectionParameters" in tx ? { tx: pgView(tx, scope), hasServer: true } : undefined),
  trackStream: trackCursor,
  isServerConnection: isPgClient,
};

export function pgAdapter<Tx extends Queryable & { release(destroy?: boolean): void }>(
  libraries: Libraries,
  pool: { connect(): Promise<Tx> },
  options?: IsolationOptions,
): SqlAdapter<Tx> {
  checkClient(libraries, pool, "totalCount", "a Pool of pg");
  ignoreSessionErrors(pool);
  const level = isolationLevelOf(options);
  return pooledAdapter(
    libraries,
    pool,
    () => pool.connect(),
    [level === undefined ? "BEGIN" : `BEGIN ISOLATION LEVEL ${level}`],
    (client, isTransactionOpen) => client.release(isTransactionOpen),
  );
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

function trackCursor(result: unknown, streams: Streams): boolean {
  if (!hasMethods(result, ["submit", "close"])) return false;
  const cursor = result as { close(done: () => void): void };
  streams.addEnding(cursor, () => cursor.close(() => {}));
  return true;
}
