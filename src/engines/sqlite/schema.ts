/** The format version of a lock file, and the migrations from earlier formats. */
import { readFileSync } from "node:fs";
import type { DatabaseSync } from "node:sqlite";
import { ConfigError } from "../../runtime/errors.ts";

export const FORMAT = 3;
/** What `readFormat` returns for an empty file. */
export const EMPTY = 0;
/** "Hold", as in schema.sql. */
const APPLICATION_ID = 0x486f6c64;

const SCHEMA = readFileSync(new URL("./schema.sql", import.meta.url), "utf8");
export const INDEXES: string = readFileSync(new URL("./indexes.sql", import.meta.url), "utf8");
/** In order, starting from format 1. */
const MIGRATIONS = [
  readFileSync(new URL("./migrations/2-rename-tables.sql", import.meta.url), "utf8"),
  readFileSync(new URL("./migrations/3-holders-live-on.sql", import.meta.url), "utf8"),
];

/** Throws `ConfigError` for a newer format or another application's database. */
export function readFormat(database: DatabaseSync, path: string): number {
  const application = single(database, "PRAGMA application_id");
  const version = Number(single(database, "PRAGMA user_version"));
  if (application === APPLICATION_ID) {
    if (version >= 1 && version <= FORMAT) return version;
    throw unsupportedFormat(path, version);
  }
  if (application === 0 && version === 0 && single(database, "SELECT count(*) FROM sqlite_schema") === 0) return EMPTY;
  throw new ConfigError(`${path} is a database of another application. Use a separate file for Holdfast.`);
}

export function unsupportedFormat(path: string, version: unknown): ConfigError {
  return new ConfigError(
    `the lock file ${path} has format version ${String(version)}, but this release supports versions 1 to ${FORMAT}. Upgrade Holdfast.`,
  );
}

/** Creates or migrates the tables. The caller's write transaction makes this atomic and serializes concurrent clients. */
export function migrate(database: DatabaseSync, path: string): void {
  const format = readFormat(database, path);
  for (const sql of format === EMPTY ? [SCHEMA, INDEXES] : MIGRATIONS.slice(format - 1)) database.exec(sql);
}

/** The first column of the first row. */
export function single(database: DatabaseSync, sql: string): unknown {
  const row = database.prepare(sql).get();
  return row === undefined ? undefined : Object.values(row)[0];
}
