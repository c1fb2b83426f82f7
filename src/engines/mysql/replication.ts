/** What `connect` and `holdfast doctor` can learn about replication from one server. */
import { broken, type Finding, good, unknown, unsafe } from "../../core/diagnostics/finding.ts";
import { ignoreUnlessBroken } from "./errors.ts";
import type { Row } from "./mysql2.ts";
import { awaitsReplica, NOT_WAITING, semiSync } from "./semi-sync.ts";
import type { Session } from "./session.ts";

const SUBJECT = "replication";
/** A shorter wait would end during an ordinary outage of the replica. */
const MIN_TIMEOUT_MS = 3_600_000;
const TWICE = "so a failover can grant a lock twice";
const ADVICE = `use fencing tokens, or semi-synchronous replication that always waits, with a timeout of at least ${MIN_TIMEOUT_MS} ms`;

export const IS_REPLICA: Finding = unsafe(
  SUBJECT,
  "this MySQL server replicates from another, whose clients do not see locks granted here. Locking on both can also stop replication",
  "connect all clients to the primary",
);

/** Resolves to undefined if the account may not run the statement, or the server does not know it. */
function read(session: Session, sql: string): Promise<readonly Row[] | undefined> {
  return session.query(sql).catch(ignoreUnlessBroken);
}

/**
 * Whether the server receives or applies the changes of another. Undefined if the account may not see that. `isQuick` avoids a
 * statement that MariaDB denies to most accounts, and then misses a replica that only receives.
 */
export async function isReplica(session: Session, isQuick: boolean = false): Promise<boolean | undefined> {
  const isRunning = async (sql: string, role: string): Promise<boolean | undefined> =>
    (await read(session, sql))?.some(
      (row) => row[`${role}_SQL_Running`] === "Yes" || row[`${role}_IO_Running`] === "Yes",
    );
  if (!session.isMariadb) return await isRunning("SHOW REPLICA STATUS", "Replica");
  if (Number(session.variables.get("slaves_running")) > 0) return true;
  return !isQuick && (await isRunning("SHOW ALL SLAVES STATUS", "Slave")) === true;
}

/** Whether granted locks survive the promotion of a replica. `replicates` is the result of `isReplica`. */
export async function checkReplication(session: Session, replicates: boolean | undefined): Promise<Finding> {
  const { variables, isMariadb } = session;
  if (replicates === true) return IS_REPLICA;
  const privileges = isMariadb ? "BINLOG MONITOR" : "REPLICATION CLIENT and REPLICATION SLAVE";
  const unchecked = unknown(SUBJECT, "the account may not read its state", `run doctor once with ${privileges}`);
  if (variables.get("group_replication_group_name")) {
    return unknown(SUBJECT, "Group Replication is not checked", "use fencing tokens");
  }
  if (variables.get("log_bin") !== "ON") {
    return replicates === undefined ? unchecked : good(SUBJECT, "no binary log, so no replica can lag behind");
  }
  const isSemiSync = semiSync(session, "enabled") === "ON";
  if (isSemiSync && !awaitsReplica(session)) return NOT_WAITING;
  const timeoutMs = Number(semiSync(session, "timeout"));
  if (isSemiSync && (timeoutMs < MIN_TIMEOUT_MS || semiSync(session, "wait_no_slave") !== "ON")) {
    const when = timeoutMs < MIN_TIMEOUT_MS ? `after ${timeoutMs} ms` : "when its replica disconnects";
    return unsafe(SUBJECT, `semi-synchronous replication stops waiting ${when}, ${TWICE}`, ADVICE);
  }
  const awaited = Number(semiSync(session, "wait_for_slave_count") ?? 1);
  if (isSemiSync && Number(semiSync(session, "clients")) < awaited) {
    return broken(SUBJECT, "commits wait for a semi-synchronous replica that is not connected", "reconnect it");
  }
  const replicas = isMariadb
    ? Number(variables.get("slaves_connected"))
    : (await read(session, "SHOW REPLICAS"))?.length;
  if (replicas === undefined) return unchecked;
  if (!isSemiSync) {
    // MariaDB also counts the replicas that have disconnected.
    if (replicas > 0 || Number(variables.get("slave_connections")) > 0) {
      return unsafe(SUBJECT, `replication is asynchronous, ${TWICE}`, ADVICE);
    }
    return replicates === undefined ? unchecked : good(SUBJECT, "no replica is connected");
  }
  const isLogged = await logsDatabase(session);
  if (isLogged === undefined) return unchecked;
  if (!isLogged) {
    const advice = "check sql_log_bin, binlog-do-db and binlog-ignore-db";
    return unsafe(SUBJECT, `locks are not written to the binary log, ${TWICE}`, advice);
  }
  const found = `every commit waits for ${awaited} of ${replicas} semi-synchronous replicas`;
  const promote = "once it has applied its relay log; its replicate-* filters must not exclude the Holdfast tables";
  if (replicas > awaited) return unknown(SUBJECT, found, `promote only the most advanced replica, ${promote}`);
  return good(SUBJECT, found, `promote a replica only ${promote}`);
}

/** Undefined if the account may not read the filters. */
async function logsDatabase(session: Session): Promise<boolean | undefined> {
  if (session.variables.get("sql_log_bin") === "OFF") return false;
  // MySQL 8.2 renamed the statement.
  const [log] = (await read(session, "SHOW MASTER STATUS")) ?? (await read(session, "SHOW BINARY LOG STATUS")) ?? [];
  if (log === undefined) return undefined;
  const [current] = await session.query("SELECT DATABASE() AS name");
  const lists = (column: string): boolean => String(log[column]).split(",").includes(String(current?.["name"]));
  return log["Binlog_Do_DB"] ? lists("Binlog_Do_DB") : !lists("Binlog_Ignore_DB");
}
