/** Reads and judges the server's settings. `connect` and `doctor` use the same findings. */
import { readFileSync } from "node:fs";
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import { FLUSH_COST, orFencing, withCost } from "../../core/diagnostics/remedy.ts";
import { withSurvival } from "../../core/diagnostics/survival.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { type Connection, queryJson } from "./connection.ts";
import { codeOf } from "./errors.ts";
import { readReplication, type Receiver, type Replication } from "./replication.ts";
import { ROUTINE_NAMES } from "./schema.ts";
import { arrayOf, usagePrefixes } from "./statements.ts";

const SERVER = readFileSync(new URL("./queries/server.sql", import.meta.url), "utf8");
const ACTIVITY = readFileSync(new URL("./queries/activity.sql", import.meta.url), "utf8");
const WRITERS = "SELECT to_json(ARRAY(SELECT pid FROM pg_locks WHERE locktype = 'transactionid'))::text AS answer";
const MIN_VERSION = 130_000;

/** What exists in Holdfast's schema. */
export interface Catalog {
  readonly tables: number;
  /** Tables of the application that have the name of one of Holdfast's. */
  readonly foreignTables: readonly string[];
  readonly keys: number;
  readonly routines: readonly string[];
  readonly comment: string | null;
  /** Both by the server's clock. See `recordDamage`. */
  readonly nowMs: number;
  readonly damagedSinceMs: number | null;
  readonly mayUse: boolean;
  readonly mayMigrate: boolean;
  /** Absent without logical replication, and "hidden" if the role may not list them. */
  readonly receivers?: readonly Receiver[] | "hidden";
}

export interface ServerInfo {
  readonly product: string;
  readonly version: number;
  readonly isReadOnly: boolean;
  readonly isDurable: boolean;
  readonly isUnlogged: boolean;
  readonly standbyNames: string | null;
  /** False behind a pooler, where the next command may run in another session, and on PGlite. */
  readonly isDirect: boolean;
  /** Its WAL functions fail unless `wal_level` is logical, so it has no identity to rely on. */
  readonly isAurora: boolean;
  /** Its safekeepers store the WAL before a commit is confirmed, so it always runs with `fsync` off. */
  readonly isNeon: boolean;
  readonly usesLogicalReplication: boolean;
  /** Read only if `usesLogicalReplication`, and if the role may. */
  readonly replication?: Replication | undefined;
  readonly catalog: Catalog;
}

interface Activity {
  readonly isRestoring: boolean;
  readonly stalledCommits: number;
  /** Process ids. Absent if pg_stat_activity does not show this client's statements. */
  readonly slowCalls?: readonly number[] | null;
  /** Since a connected client that may hold locks last used the schema. */
  readonly usedAgoMs: number | null;
}

/**
 * Also configures a direct session, in the same round trip. Rejects with `ConfigError` if the server is not PostgreSQL.
 */
export async function readServer(connection: Connection, schema: string, prefix: string = ""): Promise<ServerInfo> {
  const values = [schema, String(connection.serverProcess), arrayOf(ROUTINE_NAMES)];
  const server = await queryJson<ServerInfo>(connection, prefix + SERVER, values).catch(async (error: unknown) => {
    // Syntax errors, unknown settings and unsupported features suggest another product.
    if (/^(0A|22|42|55|XX)/.test(codeOf(error))) checkProduct(await connection.run("SELECT version() AS answer"));
    throw error;
  });
  checkProduct(server.product);
  if (!server.usesLogicalReplication) return server;
  const replication = await readReplication(connection, schema, "connect", prefix);
  return { ...server, replication, catalog: { ...server.catalog, receivers: replication?.receivers ?? "hidden" } };
}

function checkProduct(version: string | null): void {
  const product = /CockroachDB|Redshift|-YB-/.exec(version ?? "")?.[0].replace("-YB-", "YugabyteDB");
  if (product === undefined) return;
  throw new ConfigError(
    `the server must be PostgreSQL 13 or later; this one is ${product}, which is not supported. ` +
      "Holdfast's procedures depend on PostgreSQL's storage and locking. Use another database for locks.",
  );
}

/** Reports no activity where pg_stat_activity is not readable. */
export async function readActivity(
  connection: Connection,
  schema: string,
  stalledAfterMs: number = 0,
): Promise<Activity> {
  try {
    return await queryJson<Activity>(connection, ACTIVITY, [String(stalledAfterMs), ...usagePrefixes(schema)]);
  } catch (error) {
    if (codeOf(error) !== "42501") throw error;
    return { isRestoring: false, stalledCommits: 0, usedAgoMs: null };
  }
}

/**
 * The backends that may be working on a call of this client. pg_locks is less precise, but hides nothing from any role.
 */
export async function readWorking(connection: Connection, schema: string): Promise<readonly number[]> {
  return (await readActivity(connection, schema)).slowCalls ?? (await queryJson<number[]>(connection, WRITERS, []));
}

export function judgeServer(server: ServerInfo): readonly Finding[] {
  const { version, isReadOnly } = server;
  const found = `the server is PostgreSQL ${Math.floor(version / 10_000)}.${version % 10_000}`;
  return [
    version >= MIN_VERSION ? good("version", found) : broken("version", found, "use PostgreSQL 13 or later"),
    isReadOnly
      ? broken("writes", "the PostgreSQL server is read-only", "connect to the primary")
      : good("writes", "the server accepts writes"),
    judgePersistence(server),
  ];
}

function judgePersistence({ isDurable, isUnlogged, isNeon }: ServerInfo): Finding {
  if (isUnlogged) {
    const found =
      "Holdfast's tables are unlogged, so a crash or failover loses all locks and job records; a clean restart keeps them";
    const advice = withCost("run ALTER TABLE ... SET LOGGED on each", "grants and renewals wait for the disk");
    return withSurvival(unsafe("persistence", found, orFencing(advice)), {
      restart: "no",
      failover: "no",
    });
  }
  if (isNeon) return withSurvival(good("persistence", "Neon's storage makes each grant durable"), { restart: "yes" });
  if (isDurable) return withSurvival(good("persistence", "each grant is flushed to disk"), { restart: "yes" });
  const found =
    "PostgreSQL runs with fsync or full_page_writes off, so a host crash can lose locks; a clean restart keeps them";
  return withSurvival(unsafe("persistence", found, orFencing(withCost("set both to on", FLUSH_COST))), {
    restart: "no",
  });
}
