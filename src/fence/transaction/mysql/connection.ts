/** Finds the connection behind a library's transaction. */
import type { EventEmitter } from "node:events";
import { type Method, originalOf } from "../scope/intercept.ts";

/** The callback API of mysql2, on which all its users build. */
export interface Mysql2Connection extends EventEmitter, Record<"query" | "execute" | "addCommand", Method> {
  readonly config: object;
  readonly stream: { readonly writable: boolean };
  readonly _closing: boolean;
}

/** Kysely keeps the driver's connection private. It sends one statement or stream at a time. */
export interface KyselyConnection {
  executeQuery: (query: unknown, ...rest: unknown[]) => Promise<unknown>;
  streamQuery: (...parameters: unknown[]) => AsyncIterable<unknown>;
}

interface KyselyExecutor {
  provideConnection<T>(use: (connection: KyselyConnection) => Promise<T>): Promise<T>;
  compileQuery?(node: object, id: object): { readonly sql: string };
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
  getExecutor?(): KyselyExecutor | undefined;
}

/** The connection of any driver, or Kysely's wrapper of it. Resolves to an empty object for an unknown library. */
async function connectionOf(transaction: unknown): Promise<object> {
  const tx = Object(transaction) as Transaction;
  if (isMysql2(tx)) return originalOf(tx);
  if ("getExecutor" in tx) return Object(await tx.getExecutor?.()?.provideConnection(async (each) => each)) as object;
  const connection =
    tx.client?.transacting === true
      ? await tx.client.acquireConnection()
      : (tx.queryRunner?.databaseConnection ?? tx.session?.client?.connection ?? tx.connection);
  return Object(originalOf(connection)) as object;
}

/** A connection of mysql2, mysql or mariadb, or one of Kysely with a dialect for MySQL. */
export async function mysqlConnectionOf(tx: unknown): Promise<object | undefined> {
  const connection = await connectionOf(tx);
  const isMysql = "streamQuery" in connection ? quotesLikeMysql(tx as Transaction) : isMysqlDriver(connection);
  return isMysql ? connection : undefined;
}

/** Whether an ORM's transaction runs on a driver for PostgreSQL or MySQL, and not on SQLite. */
export async function isOnServer(tx: unknown): Promise<boolean> {
  const connection = await connectionOf(tx);
  return "processID" in connection || isMysqlDriver(connection);
}

export function isMysql2(connection: unknown): connection is Mysql2Connection {
  return "addCommand" in Object(connection);
}

function isMysqlDriver(connection: object): boolean {
  return isMysql2(connection) || ("threadId" in connection && "query" in connection);
}

/** A bundler can rename the classes of Kysely's dialects. */
function quotesLikeMysql(tx: Transaction): boolean {
  const name = { kind: "IdentifierNode", name: "name" };
  return tx.getExecutor?.()?.compileQuery?.(name, { queryId: "holdfast" }).sql === "`name`";
}

/** Knex and Sequelize return the connection to the pool at a COMMIT or ROLLBACK, even if the callback still runs. */
export function releasesEarly(tx: unknown): boolean {
  return "isCompleted" in Object(tx) || "sequelize" in Object(tx);
}
