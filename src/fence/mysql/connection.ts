/** Finds the connection behind a library's transaction. */
import type { EventEmitter } from "node:events";
import { type Method, originalOf } from "../guards/intercept.ts";

/** The callback API of mysql2, on which all its users build. */
export interface Mysql2Connection extends EventEmitter, Record<"query" | "execute" | "addCommand", Method> {
  readonly config: { pipelining?: unknown };
  /** The commands that wait for the running one. */
  readonly _commands: { pop(): unknown; unshift(command: unknown): void };
}

/** Kysely keeps the driver's connection private. It sends one statement or stream at a time. */
export interface KyselyConnection {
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

type Connection = Mysql2Connection | KyselyConnection;

/** Resolves to undefined for an unknown library. A connection of Kysely may belong to any server. */
export async function connectionOf(transaction: unknown): Promise<Connection | undefined> {
  const tx = Object(transaction) as Transaction;
  if ("getExecutor" in tx) return await tx.getExecutor?.()?.provideConnection(async (connection) => connection);
  const inner =
    tx.client?.transacting === true
      ? await tx.client.acquireConnection()
      : (tx.queryRunner?.databaseConnection ?? tx.session?.client?.connection ?? tx.connection);
  return originalOf([tx, inner].find(isMysql2));
}

export function isMysql2(connection: unknown): connection is Mysql2Connection {
  return "addCommand" in Object(connection);
}

/** Whether `query`, a string or an object with `sql`, is the statement with which a library ends a transaction. */
export function isCommitOrRollback(query: unknown): boolean {
  const text = (query as { sql?: unknown } | null | undefined)?.sql ?? query;
  return typeof text === "string" && /^(commit|rollback);?$/i.test(text);
}

/** Knex and Sequelize return the connection to the pool at a COMMIT or ROLLBACK, even if the callback still runs. */
export function releasesEarly(tx: unknown): boolean {
  return "isCompleted" in Object(tx) || "sequelize" in Object(tx);
}
