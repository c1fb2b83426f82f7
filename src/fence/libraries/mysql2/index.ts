/** mysql2, with callbacks or promises. */
import { checkClient, type Queryable, type SqlAdapter, type Values } from "../../adapters/adapter.ts";
import { isolationLevelOf, type IsolationOptions, pooledAdapter } from "../../adapters/pooled.ts";
import type { Libraries, Library } from "../../transaction/library.ts";
import { isMysql2 } from "./connection.ts";
import { guardMysql2 } from "./guard.ts";
import { mysql2Lane } from "./lane.ts";
import { trackCommand, wrapMysql2Streams } from "./streams.ts";

export const mysql2: Library = {
  guard: guardMysql2,
  trackStream: trackCommand,
  // mysql2/promise keeps its connection in this property, and so do other wrappers of a MySQL driver.
  connectionOf: (tx) => (isMysql2(tx) ? tx : (tx as { connection?: unknown }).connection),
  isServerConnection: isMysql2,
  asMysqlConnection(target) {
    if (!isMysql2(target)) return undefined;
    return { target, createLane: () => mysql2Lane(target), wrapStreams: (slot) => wrapMysql2Streams(target, slot) };
  },
};

export function mysql2Adapter<Tx extends Queryable & { release(): void; destroy(): void }>(
  libraries: Libraries,
  pool: { getConnection(): Promise<Tx> },
  options?: IsolationOptions,
): SqlAdapter<Tx> {
  checkClient(libraries, pool, "pool", "a pool of mysql2/promise, or pool.promise()");
  const level = isolationLevelOf(options);
  return pooledAdapter(
    libraries,
    pool,
    () => pool.getConnection(),
    level === undefined ? ["BEGIN"] : [`SET TRANSACTION ISOLATION LEVEL ${level}`, "BEGIN"],
    (connection, isTransactionOpen) => (isTransactionOpen ? connection.destroy() : connection.release()),
    queryMysql2,
  );
}

/** A `queryFormat` replaces the driver's handling of `?`. */
function queryMysql2(tx: Queryable, text: string, values: Values): unknown {
  const connection = tx as Queryable & { config?: { queryFormat?: unknown }; escape(value: unknown): string };
  if (connection.config?.queryFormat === undefined || values.length === 0) return tx.query(text, values);
  const remaining = [...values];
  return tx.query(text.replaceAll("?", () => connection.escape(remaining.shift())));
}
