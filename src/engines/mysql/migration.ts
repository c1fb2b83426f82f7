/** Creates, checks and migrates the tables. Any number of clients may do so concurrently. */
import { ConfigError } from "../../runtime/errors.ts";
import { errorNumber, isConflict, isMissingTable } from "./errors.ts";
import { allInOrder } from "./query-batches.ts";
import { FORMAT, MIGRATIONS, STORED_VERSION, TABLES } from "./schema.ts";
import type { Session } from "./session.ts";

const ACCESS_DENIED = new Set([1044, 1142]);
/** An unknown or duplicate column or index: another client ran the step between its test and its execution. */
const LOST_RACE = new Set([1054, 1060, 1061, 1091, 1176]);
const MAX_ATTEMPTS = 30;
/** ALTER TABLE may have to rebuild a large table. */
const MIGRATION_TIMEOUT_MS = 120_000;

/** Resolves to false if there are no tables. Rejects with `ConfigError` for a newer format. */
export async function checkStoredVersion(session: Session): Promise<boolean> {
  const versions = await readVersions(session);
  if (versions.some((version) => version !== STORED_VERSION)) {
    throw new ConfigError(
      `the Holdfast tables have format version ${Math.max(...versions)}, which is newer than this release supports. Upgrade Holdfast.`,
    );
  }
  return versions.length > 0;
}

async function readVersions(session: Session): Promise<number[]> {
  try {
    return (await session.query("SELECT version FROM holdfast_schema")).map((row) => Number(row["version"]));
  } catch (error) {
    if (isMissingTable(error)) return [];
    throw error;
  }
}

/** Resolves to undefined if there are no tables. Rejects with `ConfigError` for a newer format. */
export async function readFormat(session: Session): Promise<number | undefined> {
  const [hasTables, legacy] = await allInOrder([
    checkStoredVersion(session),
    session.query(
      `SELECT 1 FROM information_schema.columns
       WHERE table_schema = DATABASE() AND table_name = 'holdfast_names' AND column_name = 'owner'`,
    ),
  ]);
  if (!hasTables) return undefined;
  return legacy.length > 0 ? 1 : FORMAT;
}

/** Rejects with `ConfigError` if a change is needed and `migrate` or the account's privileges do not allow it. */
export async function prepareSchema(session: Session, migrate: boolean): Promise<void> {
  let format = await readFormat(session);
  if (format === undefined) {
    await changeSchema(session, migrate, format);
    format = await readFormat(session);
  }
  if (format !== FORMAT) await changeSchema(session, migrate, format);
}

/** Creates missing tables and, if `format` is given, migrates from it. */
export async function changeSchema(session: Session, migrate: boolean, format?: number): Promise<void> {
  if (!migrate) throw schemaError(format, migrate);
  const script = [TABLES, ...MIGRATIONS.slice((format ?? FORMAT) - 1)].join("\n");
  const statements = script.replaceAll(/--.*/g, "").split(";").slice(0, -1);
  for (let attempt = 1; ; attempt++) {
    try {
      for (const sql of statements) await session.query(sql, format === undefined ? undefined : MIGRATION_TIMEOUT_MS);
      return;
    } catch (error) {
      if (ACCESS_DENIED.has(errorNumber(error))) throw schemaError(format, migrate);
      if (attempt === MAX_ATTEMPTS || !(isConflict(error) || LOST_RACE.has(errorNumber(error)))) throw error;
    }
  }
}

export function describeFormat(format: number | undefined): string {
  return format === undefined
    ? "the Holdfast tables are missing"
    : `the Holdfast tables have format version ${format} and need a migration to version ${FORMAT}`;
}

export function schemaError(format: number | undefined, migrate: boolean): ConfigError {
  const obstacle = migrate
    ? `this account may not ${format === undefined ? "create" : "alter"} them`
    : "migrate is false";
  return new ConfigError(
    `${describeFormat(format)}, and ${obstacle}. Run the output of \`holdfast sql mysql\` as an administrator.`,
  );
}
