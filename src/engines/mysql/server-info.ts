/** What the engine has to know of the server, checked when it opens: its version, writing, durability, named locks. */
import type { Clock } from "../../runtime/clock.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { broken, type Finding, good, heed, unsafe } from "../../core/diagnostics/finding.ts";
import type { Row } from "./client.ts";
import { isReadOnly } from "./failure.ts";
import { allRows } from "./rows.ts";
import type { Session } from "./session.ts";
import { plainPacket } from "./statements.ts";

export interface ServerInfo {
  /** Waiters can be woken by named locks. */
  readonly namedLocks: boolean;
  /** What the server has committed survives its restart. */
  readonly keepsCommits: boolean;
}

const OLDEST = { mysql: 8.0, mariadb: 10.06 };

/** `session` and `other` are two sessions of the same settings; the tables are there. Cost: about six round trips. */
export async function checkServer(session: Session, other: Session, clock: Clock): Promise<ServerInfo> {
  const variables = await readVariables(session);
  await checkWriting(session);
  heed([judgeDurability(variables)], "HOLDFAST_DURABILITY");
  const namedLocks = await checkNamedLocks(session, other, clock, variables);
  return { namedLocks, keepsCommits: variables.get("innodb_flush_log_at_trx_commit") !== "0" };
}

/** Refuses servers that are too old. */
export async function checkVersion(session: Session): Promise<void> {
  heed([await judgeVersion(session)], "");
}

export async function judgeVersion(session: Session): Promise<Finding> {
  const text = String((await ask(session, "SELECT VERSION() AS version"))[0]?.["version"]);
  const [, major = "0", minor = "0"] = /^(\d+)\.(\d+)/.exec(text) ?? [];
  const oldest = /mariadb/i.test(text) ? OLDEST.mariadb : OLDEST.mysql;
  const found = `this server is ${/mariadb/i.test(text) ? "" : "MySQL "}${text}`;
  if (Number(major) + Number(minor) / 100 >= oldest) return good("version", found);
  return broken("version", found, "the mysql engine needs MySQL 8.0 or MariaDB 10.6 or newer");
}

export function judgeDurability(variables: ReadonlyMap<string, string>): Finding {
  const flush = variables.get("innodb_flush_log_at_trx_commit") ?? "1";
  const sync = variables.get("log_bin") === "ON" ? (variables.get("sync_binlog") ?? "1") : "1";
  if (flush === "1" && sync !== "0") return good("persistence", "each commit is flushed to the disk");
  return unsafe(
    "persistence",
    "the MySQL server may forget locks that it granted when it or its machine crashes: " +
      `innodb_flush_log_at_trx_commit = ${flush}, sync_binlog = ${variables.get("sync_binlog") ?? "?"}`,
    "set both to 1",
  );
}

export async function readVariables(session: Session): Promise<Map<string, string>> {
  const rows = await ask(
    session,
    "SHOW VARIABLES WHERE Variable_name IN ('innodb_flush_log_at_trx_commit', 'log_bin', 'sync_binlog', 'wsrep_on')",
  );
  return new Map(rows.map((row) => [String(row["Variable_name"]), String(row["Value"])]));
}

/** Statements that change nothing, but need every privilege that the engine needs, and a server that takes writes. */
const WRITES = ["holdfast_names", "holdfast_requests", "holdfast_losses"].flatMap((table) => [
  `INSERT INTO ${table} SELECT * FROM ${table} WHERE request_id = X'' AND 0 = 1`,
  `UPDATE ${table} SET request_id = X'' WHERE request_id = X'' AND 0 = 1`,
  `DELETE FROM ${table} WHERE request_id = X'' AND 0 = 1`,
]);

export async function checkWriting(session: Session): Promise<void> {
  try {
    await session.run(plainPacket(WRITES.join(";")));
  } catch (error) {
    if (!isReadOnly(error)) throw error;
    throw new ConfigError("this MySQL server is read-only (a replica?): locks need the server that takes writes", {
      cause: new Error(error instanceof Error ? error.message : "read-only"),
    });
  }
}

/**
 * Whether a named lock held by one session keeps another one out, and lets it in afterwards. It does not behind some
 * proxies, which move statements between sessions.
 */
export async function checkNamedLocks(
  session: Session,
  other: Session,
  clock: Clock,
  variables: ReadonlyMap<string, string>,
): Promise<boolean> {
  // In a Galera cluster named locks are of one node alone, or refused.
  if (variables.get("wsrep_on") === "ON") return false;
  const lock = `hf:check-${Buffer.from(clock.randomBytes(9)).toString("hex")}`;
  const answer = async (who: Session, sql: string): Promise<unknown> =>
    (await ask(who, `SELECT ${sql} AS answer`))[0]?.["answer"];
  try {
    const taken = await answer(session, `GET_LOCK('${lock}', 0)`);
    const refused = await answer(other, `GET_LOCK('${lock}', 0)`);
    const released = await answer(session, `RELEASE_LOCK('${lock}')`);
    const passed = await answer(other, `GET_LOCK('${lock}', 0)`);
    await answer(other, `RELEASE_LOCK('${lock}')`);
    return taken === 1 && refused === 0 && released === 1 && passed === 1;
  } catch {
    return false;
  }
}

export async function ask(session: Session, sql: string): Promise<readonly Row[]> {
  return allRows(await session.run(plainPacket(sql)));
}
