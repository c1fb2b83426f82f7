/** The engine's tables and procedures: made on first use, or only checked. */
import { readFileSync } from "node:fs";
import { ConfigError } from "../../runtime/errors.ts";
import type { Connection } from "./connection.ts";
import { sqlState } from "./failure.ts";

/** In the order in which they can be created. */
const FILES: readonly string[] = [
  readFileSync(new URL("./sql/tables.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/flush.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/wake.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/recheck-after.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/holder-of.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/grant-waiting.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/tell-first-waiter.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/join-queue.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/leave-queue.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/request.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/release.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/renew.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/evict.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/take-over.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./sql/sweep.sql", import.meta.url), "utf8"),
];

export const DEFAULT_SCHEMA = "holdfast";

/** The number at the end of the procedures' names. Clients of different releases find their own, on the same tables. */
export const PROCEDURES_VERSION = 1;

/** The SQL that makes the tables and procedures: for those who let no program create them. */
export function schemaSql(schema: string = DEFAULT_SCHEMA): string {
  return inSchema(FILES.join("\n"), schema);
}

/** Names in the SQL files begin with `holdfast.`; this puts another schema there. */
export function inSchema(text: string, schema: string): string {
  return text.replace(/\bholdfast\.|(?<=SCHEMA IF NOT EXISTS )holdfast\b/g, (found) =>
    found.endsWith(".") ? `${quoted(schema)}.` : quoted(schema),
  );
}

function quoted(schema: string): string {
  return /^[a-z_][a-z0-9_]*$/.test(schema) ? schema : `"${schema.replaceAll('"', '""')}"`;
}

/**
 * Makes what is missing. Any number of processes may do so at the same time: an advisory lock of this transaction puts them
 * into a row, because `IF NOT EXISTS` fails when two create the same thing at once.
 */
export async function createSchema(connection: Connection, schema: string): Promise<void> {
  try {
    await connection.runScript(
      `BEGIN; SELECT pg_advisory_xact_lock(hashtextextended('holdfast schema', 0)); ${schemaSql(schema)} COMMIT;`,
    );
  } catch (error) {
    await connection.runScript("ROLLBACK").catch(() => {});
    if (sqlState(error) !== "42501") throw error;
    throw new ConfigError(
      "the tables of Holdfast are missing in this database and this user may not create them; " +
        "`holdfast sql postgres` prints them for somebody who may",
      { cause: error },
    );
  }
}
