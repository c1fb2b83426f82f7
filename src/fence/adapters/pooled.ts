/** An adapter for a driver that has no transaction function of its own. */
import { checkKnown } from "../../config/known-options.ts";
import { describe } from "../../core/locks/options.ts";
import { ConfigError } from "../../runtime/errors.ts";
import type { Libraries } from "../transaction/library.ts";
import { type Body, createAdapter, type Queryable, type SqlAdapter } from "./adapter.ts";

const ISOLATION_LEVELS = ["read uncommitted", "read committed", "repeatable read", "serializable"];

export interface IsolationOptions {
  readonly isolationLevel?: string | undefined;
}

/** The result becomes part of a statement. */
export function isolationLevelOf(options: IsolationOptions | undefined): string | undefined {
  checkKnown(options ?? null, ["isolationLevel"]);
  const level: unknown = options?.isolationLevel;
  if (level === undefined) return undefined;
  if (typeof level === "string" && ISOLATION_LEVELS.includes(level.toLowerCase())) return level.toUpperCase();
  throw new ConfigError(`isolationLevel must be one of ${ISOLATION_LEVELS.join(", ")}; received ${describe(level)}`);
}

export function pooledAdapter<Tx extends Queryable>(
  libraries: Libraries,
  client: object,
  connect: () => Promise<Tx>,
  begin: readonly string[],
  release: (tx: Tx, isTransactionOpen: boolean) => void,
  query: SqlAdapter<Tx>["query"] = (tx, text, values) => tx.query(text, values),
): SqlAdapter<Tx> {
  const transaction = async (body: Body<Tx>): Promise<void> => {
    const tx = await connect();
    let isTransactionOpen = true;
    const end = async (sql: string): Promise<void> => {
      await tx.query(sql);
      isTransactionOpen = false;
    };
    try {
      for (const sql of begin) await tx.query(sql);
      await commitOrRollBack(end, () => body(tx));
    } finally {
      // Only a connection whose transaction has ended may return to the pool.
      release(tx, isTransactionOpen);
    }
  };
  return createAdapter<Tx>(libraries, {
    isHookless: true,
    client,
    canEndSession: true,
    begin: transaction,
    query,
  });
}

export async function commitOrRollBack(
  execute: (sql: string) => Promise<unknown>,
  work: () => Promise<unknown>,
): Promise<void> {
  try {
    await work();
    await execute("COMMIT");
  } catch (error) {
    // The first error says more than that of a connection that it has ended.
    await execute("ROLLBACK").catch(() => {});
    throw error;
  }
}
