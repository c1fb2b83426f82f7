/** The engine's tables: made on first use, or only checked. */
import { readFileSync } from "node:fs";
import { ConfigError } from "../../runtime/errors.ts";
import type { Row } from "./client.ts";
import { errorNumber, isMissingTable } from "./failure.ts";
import { allRows } from "./rows.ts";
import type { Session } from "./session.ts";
import { plainPacket } from "./statements.ts";

export const SCHEMA_VERSION = 1;
const NOT_ALLOWED = new Set([1142, 1044, 1290, 1792, 1836]);

const SCHEMA = readFileSync(new URL("./schema.sql", import.meta.url), "utf8");

/** The SQL that makes the tables, with the least privileges in its header: for those who let nobody create tables. */
export function schemaSql(): string {
  return SCHEMA;
}

/**
 * Makes the tables where they are missing and `migrate` allows it; any number of processes may do so at the same time,
 * every statement may be repeated. Rejects with `ConfigError` when they are missing or of another version.
 */
export async function prepareSchema(session: Session, migrate: boolean): Promise<void> {
  if (await hasTables(session)) return;
  if (!migrate) {
    throw new ConfigError("the tables of Holdfast are missing in this database; `holdfast sql mysql` prints them");
  }
  const statements = SCHEMA.replace(/--.*$/gm, "").split(";");
  try {
    for (const statement of statements) {
      if (statement.trim() !== "") await session.run(plainPacket(statement));
    }
  } catch (error) {
    if (!NOT_ALLOWED.has(errorNumber(error) ?? 0)) throw error;
    throw new ConfigError(
      "the tables of Holdfast are missing and this user may not create them here; `holdfast sql mysql` prints them",
      { cause: new Error(error instanceof Error ? error.message : "not allowed") },
    );
  }
  await hasTables(session);
}

/** Whether they are there. Rejects with `ConfigError` when they are of another version. */
export async function hasTables(session: Session): Promise<boolean> {
  const found = await readVersions(session);
  const versions = found.map((row) => Number(row["version"]));
  if (versions.length === 0) return false;
  if (versions.some((version) => version !== SCHEMA_VERSION)) {
    throw new ConfigError(
      `the tables of Holdfast in this database are of version ${versions.join(", ")}, this release needs ` +
        `${SCHEMA_VERSION}: use the release that made them, or drop the holdfast_ tables while no lock is held`,
    );
  }
  return true;
}

async function readVersions(session: Session): Promise<readonly Row[]> {
  try {
    return allRows(await session.run(plainPacket("SELECT version FROM holdfast_schema")));
  } catch (error) {
    if (isMissingTable(error)) return [];
    throw error;
  }
}
