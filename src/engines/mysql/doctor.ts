/** The checks of `holdfast doctor` for MySQL and MariaDB. They change no row and no table. */
import {
  checkClock,
  configured,
  examine,
  judgeRoundTrips,
  judgeWakeups,
  measure,
} from "../../core/diagnostics/examination.ts";
import { type Finding, good, unknown } from "../../core/diagnostics/finding.ts";
import { openUncheckedSession } from "./connector.ts";
import { isReadOnly, readOnlyError, toError } from "./errors.ts";
import type { ResolvedOptions } from "./options.ts";
import { describeFormat, readFormat, schemaError } from "./migration.ts";
import { FORMAT } from "./schema.ts";
import {
  checkLogin,
  checkNamedLocks,
  checkWriting,
  assessBinaryLog,
  assessDurability,
  assessVersion,
} from "./server-check.ts";
import type { Session } from "./session.ts";
import { REQUIRE_WRITABLE } from "./statements.ts";

export function diagnose(options: ResolvedOptions): Promise<readonly Finding[]> {
  return examine(options.clock, check(options), toError);
}

async function* check(options: ResolvedOptions): AsyncIterable<Finding> {
  const { clock, migrate } = options;
  const session = await openUncheckedSession(options);
  try {
    yield good("connection", "the server is reachable and applies Holdfast's session settings");
    yield assessVersion(session.variables);
    yield* await checkLogin(session, options.settings());
    yield assessDurability(session.variables);
    yield await assessSettings(session);
    yield await configured("tables", () => assessTables(session, migrate), toError);
    const other = await openUncheckedSession(options);
    const namedLocks = await checkNamedLocks(session, other).finally(() => other.end());
    yield judgeWakeups(namedLocks, session.isGalera ? "" : undefined);
    yield await checkClock(clock, () => readClock(session));
    yield judgeRoundTrips(await measure(clock, () => session.query("SELECT 1")));
  } finally {
    session.end();
  }
}

/** Other values do not affect Holdfast, but may surprise the transactions that its locks protect. */
const USUAL: Readonly<Record<string, string>> = {
  autocommit: "ON",
  completion_type: "NO_CHAIN",
  tx_read_only: "OFF",
  transaction_read_only: "OFF",
};

async function assessSettings(session: Session): Promise<Finding> {
  const finding = assessBinaryLog(session.variables);
  const rows = await session.query(
    `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('${Object.keys(USUAL).join("','")}')`,
  );
  const unusual = rows
    .filter((row) => USUAL[String(row["Variable_name"])] !== row["Value"])
    .map((row) => `${String(row["Variable_name"])} = ${String(row["Value"])}`);
  if (finding.verdict !== "good" || unusual.length === 0) return finding;
  return good(
    "settings",
    `${unusual.join(", ")}: Holdfast overrides this in its own sessions`,
    "these defaults still apply to your application's transactions",
  );
}

async function assessTables(session: Session, migrate: boolean): Promise<Finding> {
  await session.query(REQUIRE_WRITABLE.sql).catch((error: unknown) => {
    throw isReadOnly(error) ? readOnlyError() : error;
  });
  const format = await readFormat(session);
  if (format === FORMAT) {
    await checkWriting(session);
    return good("tables", `format version ${FORMAT}; the account may read and write them`);
  }
  const isAllowed = migrate && (await mayChange(session, format === undefined ? ["CREATE"] : ["CREATE", "ALTER"]));
  if (isAllowed === false) throw schemaError(format, migrate);
  const found = describeFormat(format);
  if (isAllowed === undefined)
    return unknown("tables", found, "if connecting fails, run the output of `holdfast sql mysql`");
  return good("tables", found, `the first connection ${format === undefined ? "creates" : "migrates"} them`);
}

/** Undefined if the answer depends on roles or table-level grants, which these views do not list. */
async function mayChange(session: Session, ddl: readonly string[]): Promise<boolean | undefined> {
  const [server] = await session.query("SELECT CURRENT_ROLE() AS roles");
  const mine = `REPLACE(grantee, '''', '') = CURRENT_USER()`;
  const rows = await session.query(
    `SELECT privilege_type AS name FROM information_schema.user_privileges WHERE ${mine};
     SELECT privilege_type AS name FROM information_schema.schema_privileges WHERE ${mine} AND DATABASE() LIKE table_schema;
     SELECT 'table' AS name FROM information_schema.table_privileges
     WHERE ${mine} AND table_schema = DATABASE() AND privilege_type = 'CREATE'`,
  );
  const granted = new Set(rows.map((row) => row["name"]));
  if (["SELECT", "INSERT", "UPDATE", "DELETE", ...ddl].every((name) => granted.has(name))) return true;
  return granted.has("table") || (server?.["roles"] ?? "NONE") !== "NONE" ? undefined : false;
}

async function readClock(session: Session): Promise<number> {
  const [row] = await session.query("SELECT UNIX_TIMESTAMP(NOW(6)) * 1000 AS now");
  return Number(row?.["now"]);
}
