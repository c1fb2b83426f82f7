/** A private MariaDB or MySQL primary with one replica. The link between them passes through a fault proxy. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type FaultProxy, startFaultProxy } from "./fault-proxy.ts";
import { type MariadbServer, startMariadb } from "./mariadb.ts";

export interface ReplicationOptions {
  /** Starts MySQL instead of MariaDB. */
  readonly mysql?: boolean | undefined;
  /** Settings of both servers. */
  readonly settings?: readonly string[] | undefined;
  readonly primarySettings?: readonly string[] | undefined;
  readonly replicaSettings?: readonly string[] | undefined;
}

export interface ReplicatedPair {
  readonly primary: MariadbServer;
  /** It is read-only until it is promoted. */
  readonly replica: MariadbServer;
  readonly link: FaultProxy;
  /** Resolves when the replica has applied everything. Rejects with its error if replication has stopped. */
  readonly catchUp: () => Promise<void>;
  /** Kills the primary, lets the replica apply its relay log, and makes it writable. */
  readonly failOver: () => Promise<void>;
  stop(): Promise<void>;
}

export interface LogPosition {
  readonly file: string;
  readonly position: number;
}

export async function startReplicatedPair(options: ReplicationOptions = {}): Promise<ReplicatedPair> {
  const { mysql = false, settings = [], primarySettings = [], replicaSettings = [] } = options;
  const [primary, replica] = await Promise.all([
    startWithBinaryLog(1, mysql, [...settings, ...primarySettings]),
    startWithBinaryLog(2, mysql, [...settings, ...replicaSettings]),
  ]);
  const link = await startFaultProxy(primary.port);
  await follow(replica, primary, link, await logPosition(primary));
  return {
    primary,
    replica,
    link,
    catchUp: async () => await applied(replica, await logPosition(primary)),
    failOver: async () => {
      await primary.kill();
      await promote(replica, link);
    },
    stop: async () => {
      await link.close();
      await Promise.all([primary.stop(), replica.stop()]);
    },
  };
}

/** A server that can be either end of semi-synchronous replication. */
export function startWithBinaryLog(
  id: number,
  mysql: boolean,
  settings: readonly string[],
  clock: boolean = false,
): Promise<MariadbServer> {
  const product = mysql
    ? [
        "plugin-load-add=semisync_source.so",
        "plugin-load-add=semisync_replica.so",
        "rpl-semi-sync-replica-enabled=1",
        "report-host=127.0.0.1",
      ]
    : ["rpl-semi-sync-slave-enabled=1", "skip-slave-start"];
  return startMariadb({
    mysql,
    clock,
    runtimeSettings: [`server-id=${id}`, "log-bin=binlog", "relay-log=relay", "sync-binlog=1", ...product, ...settings],
    // MySQL servers are copies of one data directory.
    dataFile: { name: "auto.cnf", text: `[auto]\nserver-uuid=${randomUUID()}\n` },
  });
}

/** Creates an account on this server only, with the privileges that the manual lists for `doctor`. Resolves to its URL. */
export async function createDoctorAccount(server: MariadbServer): Promise<string> {
  const privileges = server.isMysql
    ? "REPLICATION CLIENT, REPLICATION SLAVE"
    : "BINLOG MONITOR, SLAVE MONITOR, REPLICATION MASTER ADMIN";
  await server.query(`SET sql_log_bin = 0; CREATE USER doctor IDENTIFIED BY 'secret'; GRANT ${privileges} ON *.* TO doctor;
    GRANT SELECT, INSERT, UPDATE, DELETE, CREATE ON holdfast.* TO doctor; SET sql_log_bin = 1`);
  return server.url.replace("//holdfast:", "//doctor:");
}

/** Runs SQL that is written in MariaDB's terms. */
export function administer(
  server: MariadbServer,
  sql: string,
  values?: readonly unknown[],
): Promise<Record<string, unknown>[]> {
  const translated = sql
    .replace("CHANGE MASTER", "CHANGE REPLICATION SOURCE")
    .replace("SHOW MASTER", "SHOW BINARY LOG")
    .replaceAll(/master/gi, "source")
    .replaceAll(/slave/gi, "replica");
  return server.query(server.isMysql ? translated : sql, values);
}

/** By default, commits wait for the replica practically forever. */
export async function enableSemiSync(
  server: MariadbServer,
  { waitPoint = "AFTER_SYNC", timeoutMs = 86_400_000 }: { waitPoint?: string; timeoutMs?: number } = {},
): Promise<void> {
  await administer(
    server,
    "SET GLOBAL rpl_semi_sync_master_wait_point = ?, rpl_semi_sync_master_timeout = ?, rpl_semi_sync_master_enabled = 1",
    [waitPoint, timeoutMs],
  );
}

/** Sends KILL QUERY to the sessions that are waiting for the replica, as a query killer would. Resolves to their number. */
export async function cancelWaitingCommits(server: MariadbServer): Promise<number> {
  const waiting = await waitingCommits(server);
  for (const id of waiting) await server.query(`KILL QUERY ${id}`).catch(() => {});
  return waiting.length;
}

export async function waitingCommits(server: MariadbServer): Promise<number[]> {
  const rows = await server.query(
    "SELECT id AS id FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'",
  );
  return rows.map(({ id }) => Number(id));
}

export async function logPosition(server: MariadbServer): Promise<LogPosition> {
  const [{ File, Position } = {}] = await administer(server, "SHOW MASTER STATUS");
  return { file: String(File), position: Number(Position) };
}

/** Makes `replica` a read-only replica of `source`, to which `link` must lead. Resolves when the source serves it. */
export async function follow(
  replica: MariadbServer,
  source: MariadbServer,
  link: FaultProxy,
  from: LogPosition,
): Promise<void> {
  const { username, password } = new URL(source.adminUrl);
  const [newest] = await source.query("SELECT MAX(id) AS id FROM information_schema.processlist");
  await administer(
    replica,
    `SET GLOBAL read_only = 1; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = ?, MASTER_USER = ?, MASTER_PASSWORD = ?,
     MASTER_LOG_FILE = ?, MASTER_LOG_POS = ?, MASTER_CONNECT_RETRY = 1; START SLAVE`,
    [link.port, username, password, from.file, from.position],
  );
  // The replica reports that it is waiting for events before the source has received its request for them.
  await untilStatus(replica, async (status) => {
    const senders = await source.query(
      "SELECT 1 FROM information_schema.processlist WHERE id > ? AND state LIKE '% has sent all binlog to %'",
      [newest?.["id"]],
    );
    return senders.length > 0 && String(status["Slave_IO_State"]).startsWith("Waiting for");
  });
}

/** The source must be down. What is still in the link is lost. */
export async function promote(replica: MariadbServer, link: FaultProxy): Promise<void> {
  link.reset();
  link.set({ toServer: "pass", toClient: "pass", delayMs: 0 });
  await administer(replica, "STOP SLAVE IO_THREAD");
  await untilStatus(replica, (status) => /has read all relay log/.test(String(status["Slave_SQL_Running_State"])));
  await administer(replica, "STOP SLAVE; RESET SLAVE ALL; SET GLOBAL read_only = 0");
}

export function applied(replica: MariadbServer, { file, position }: LogPosition): Promise<void> {
  return untilStatus(
    replica,
    (status) => status["Relay_Master_Log_File"] === file && Number(status["Exec_Master_Log_Pos"]) >= position,
  );
}

async function untilStatus(
  replica: MariadbServer,
  isMet: (status: Record<string, unknown>) => boolean | Promise<boolean>,
): Promise<void> {
  for (const endMs = performance.now() + 60_000; ; await sleep(20)) {
    const [row = {}] = await administer(replica, "SHOW SLAVE STATUS");
    const status = Object.fromEntries(
      Object.entries(row).map(([name, value]) => [name.replace("Source", "Master").replace("Replica", "Slave"), value]),
    );
    if (status["Last_SQL_Error"])
      throw new Error(`replication has stopped: ${JSON.stringify(status["Last_SQL_Error"])}`);
    if (await isMet(status)) return;
    if (performance.now() > endMs) throw new Error(`the replica is stuck: ${JSON.stringify(status)}`);
  }
}
