/** The checks of `holdfast doctor`. They change no data. */
import { readFileSync } from "node:fs";
import { connectWithDeadline, endConnection } from "../../clients/sql/connection.ts";
import { checkClock, examine, judgeRoundTrips, judgeWakeups, measure } from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unknown, unsafe } from "../../core/diagnostics/finding.ts";
import { EngineUnavailableError } from "../../runtime/errors.ts";
import { startTimeout } from "../../runtime/timeouts.ts";
import { type Connection, queryJson } from "./connection.ts";
import { receivesNotifications } from "./database.ts";
import { asHoldfastError, codeOf, PRIVILEGES_ADVICE } from "./errors.ts";
import { assessFormat, assessTables, schemaState } from "./migration.ts";
import type { ResolvedOptions } from "./options.ts";
import { ROUTINE_NAMES } from "./schema.ts";
import { type Catalog, assessServer, readServer, type ServerInfo } from "./server-check.ts";
import { arrayOf } from "./statements.ts";

const DETAILS = readFileSync(new URL("./queries/doctor.sql", import.meta.url), "utf8");
const NOW = "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::text AS answer";
/** A transaction is reported after this many later transactions, or after this many seconds. */
const LONG_TRANSACTION = { age: 1_000, seconds: 60 };

interface Details {
  readonly missingPrivileges: readonly string[];
  readonly replicas: number;
  /** Null without pg_read_all_stats. */
  readonly synchronousReplicas: number | null;
  readonly commit: string;
  readonly statementTimeout: string;
  readonly oldest: { readonly pid: number; readonly age: number; readonly seconds: number | null } | null;
}

export function diagnose(options: ResolvedOptions): Promise<readonly Finding[]> {
  return examine(options.clock, connectAndCheck(options), asHoldfastError);
}

async function* connectAndCheck(options: ResolvedOptions): AsyncIterable<Finding> {
  const { clock, driver, connectTimeoutMs, commandTimeoutMs } = options;
  const controller = new AbortController();
  const connect = (signal: AbortSignal): Promise<Connection> => driver.connect(signal);
  const connection = await connectWithDeadline({ clock, server: "PostgreSQL", connectTimeoutMs, connect }, controller);
  const timeoutMs = connectTimeoutMs + commandTimeoutMs;
  const timer = startTimeout(clock, timeoutMs, () =>
    controller.abort(new EngineUnavailableError(`PostgreSQL did not complete the checks within ${timeoutMs} ms`)),
  );
  try {
    yield* check(connection, options, controller.signal);
  } catch (error) {
    controller.signal.throwIfAborted();
    throw error;
  } finally {
    timer.cancel();
    endConnection(connection);
  }
}

async function* check(connection: Connection, options: ResolvedOptions, signal: AbortSignal): AsyncIterable<Finding> {
  const { clock, driver, schema } = options;
  const server = await readServer(connection, schema);
  yield good(
    "connection",
    server.isDirect || driver.singleSession ? "connected directly" : "connected through a pooler",
  );
  const findings = [...assessServer(server), assessFormat(server.catalog, options)];
  yield* findings;
  if (findings.some(({ verdict }) => verdict === "broken")) return;
  const details = await queryJson<Details>(connection, DETAILS, [schema, arrayOf(ROUTINE_NAMES)]).catch(
    (error: unknown) => {
      if (codeOf(error) !== "42501") throw error;
    },
  );
  if (details) yield* [assessCommits(details, server), assessReplicas(details, server), assessTransactions(details)];
  else yield unknown("replicas", "this role may not read the statistics views", "run doctor as a role that may");
  yield assessAccess(server.catalog, details?.missingPrivileges ?? [], options);
  yield judgeWakeups(await receivesNotifications(connection, server, options, signal));
  yield await checkClock(clock, async () => Number(await connection.run(NOW)));
  yield judgeRoundTrips(await measure(clock, () => connection.runScript("SELECT 1")));
}

function assessCommits({ commit, statementTimeout }: Details, { standbyNames }: ServerInfo): Finding {
  // A direct session has turned the timeout off.
  if (standbyNames && statementTimeout !== "0") {
    const found = `statement_timeout is ${statementTimeout}, which can acknowledge a grant before it is replicated`;
    return unsafe("settings", found, "set it to 0 for this role, or connect without the pooler");
  }
  const found = `synchronous_commit is ${commit}`;
  return good("settings", commit === "off" ? `${found}, but Holdfast turns it on for grants` : found);
}

function assessReplicas({ replicas, synchronousReplicas, commit }: Details, { standbyNames }: ServerInfo): Finding {
  const found = `${replicas} connected, synchronous_standby_names is '${standbyNames ?? ""}'`;
  if (!standbyNames || commit === "local") {
    if (replicas === 0) return good("replicas", found);
    const advice = standbyNames ? "set synchronous_commit to on" : "list the replicas in synchronous_standby_names";
    return unsafe("replicas", `${found}: a failover can lose recent locks`, advice);
  }
  if (replicas === 0 || synchronousReplicas === 0) {
    return broken("replicas", found, "grants wait for a standby that is not connected: start it, or clear the setting");
  }
  return synchronousReplicas === null
    ? unknown("replicas", found, "grant pg_read_all_stats to check that a connected replica is synchronous")
    : good("replicas", found);
}

/** Old row versions cost space and time, but do not affect safety. */
function assessTransactions({ oldest }: Details): Finding {
  if (oldest === null || (oldest.age < LONG_TRANSACTION.age && (oldest.seconds ?? 0) < LONG_TRANSACTION.seconds)) {
    return good("vacuum", "no session delays the removal of old row versions");
  }
  return good(
    "vacuum",
    `a long transaction (pid ${oldest.pid}) keeps the row versions of ${oldest.age} later transactions`,
    "the lock tables grow until it ends; end it, or keep locks in a separate database",
  );
}

function assessAccess(catalog: Catalog, missingPrivileges: readonly string[], options: ResolvedOptions): Finding {
  const finding = assessTables(catalog, options);
  if (finding.verdict === "broken") return finding;
  if (schemaState(catalog) === "damaged") {
    const advice =
      "finish the restore or apply the output of `holdfast sql postgres`, and exclude the tables from schema tools";
    return unsafe("tables", `tables or constraints were dropped from the schema ${options.schema}`, advice);
  }
  if (missingPrivileges.length === 0) return finding;
  return broken(
    "tables",
    `this role lacks ${missingPrivileges.join(", ")} in the schema ${options.schema}`,
    PRIVILEGES_ADVICE,
  );
}
