/** What `holdfast doctor` finds on MySQL and MariaDB. Writes no row and makes no table. */
import {
  clockDifference,
  configured,
  examine,
  judgeWakeups,
  judgeRoundTrips,
  measure,
} from "../../core/diagnostics/examination.ts";
import type { HoldfastError } from "../../runtime/errors.ts";
import { broken, type Finding, good } from "../../core/diagnostics/finding.ts";
import type { ConnectionsOptions } from "./connections.ts";
import { failure } from "./failure.ts";
import { hasTables, SCHEMA_VERSION } from "./schema.ts";
import { ask, checkNamedLocks, checkWriting, judgeDurability, judgeVersion, readVariables } from "./server-info.ts";
import { openSession, type Session } from "./session.ts";

const CONNECT_MS = 10_000;
const toError = (error: unknown): HoldfastError => failure(error, "examining the server");

export function diagnose(options: ConnectionsOptions): Promise<readonly Finding[]> {
  return examine(options.clock, look(options), toError);
}

async function* look({ clock, settings, migrate }: ConnectionsOptions): AsyncIterable<Finding> {
  const open = (): Promise<Session> => openSession({ settings: settings(), clock, timeoutMs: CONNECT_MS });
  const session = await open();
  try {
    yield good("connection", "the server answers, and keeps the settings of our sessions");
    yield await judgeVersion(session);
    const variables = await readVariables(session);
    yield judgeDurability(variables);
    yield await judgeDefaults(session);
    yield await configured("tables", () => judgeTables(session, migrate), toError);
    const other = await open();
    try {
      yield judgeWakeups(await checkNamedLocks(session, other, clock, variables));
    } finally {
      other.destroy();
    }
    yield await clockDifference(clock, () => readClock(session));
    yield judgeRoundTrips(await measure(clock, () => ask(session, "SELECT 1")));
  } finally {
    session.destroy();
  }
}

/** Settings with which other programs' transactions behave in unexpected ways. Our sessions set their own. */
const USUAL: Readonly<Record<string, string>> = {
  autocommit: "ON",
  completion_type: "NO_CHAIN",
  tx_read_only: "OFF",
  transaction_read_only: "OFF",
};

async function judgeDefaults(session: Session): Promise<Finding> {
  const names = Object.keys(USUAL).map((name) => `'${name}'`);
  const rows = await ask(
    session,
    `SHOW GLOBAL VARIABLES WHERE Variable_name IN (${names.join()}, 'binlog_format', 'log_bin')`,
  );
  const variables = new Map(rows.map((row) => [String(row["Variable_name"]), String(row["Value"])]));
  if (variables.get("log_bin") === "ON" && variables.get("binlog_format") === "STATEMENT") {
    return broken(
      "settings",
      "the binary log is in STATEMENT format, which refuses our transactions",
      "set binlog_format to ROW",
    );
  }
  const odd = Object.entries(USUAL).flatMap(([name, usual]) => {
    const value = variables.get(name) ?? usual;
    return value === usual ? [] : [`${name} = ${value}`];
  });
  if (odd.length === 0) return good("settings", "nothing unusual");
  return good(
    "settings",
    `${odd.join(", ")}: Holdfast sets its own sessions right`,
    "look at your own transactions: these defaults apply to them",
  );
}

async function judgeTables(session: Session, migrate: boolean): Promise<Finding> {
  if (await hasTables(session)) {
    await checkWriting(session);
    return good("tables", `version ${SCHEMA_VERSION}; this user may read and write them`);
  }
  const found = "the tables of Holdfast are not there yet";
  if (!migrate) return broken("tables", found, "`holdfast sql mysql` prints them");
  if (await mayCreate(session)) return good("tables", found, "the first connection makes them");
  return broken("tables", `${found}, and this user may not create tables here`, "`holdfast sql mysql` prints them");
}

/** Rights that come with a role are not listed there. */
async function mayCreate(session: Session): Promise<boolean> {
  const rows = await ask(
    session,
    `SELECT privilege_type FROM (
       SELECT privilege_type FROM information_schema.user_privileges
       UNION ALL SELECT privilege_type FROM information_schema.schema_privileges WHERE DATABASE() LIKE table_schema
     ) AS privileges WHERE privilege_type = 'CREATE' AND @@global.read_only IN ('0', 'OFF')`,
  );
  return rows.length > 0;
}

async function readClock(session: Session): Promise<number> {
  const [row] = await ask(session, "SELECT UNIX_TIMESTAMP(NOW(6)) * 1000 AS now");
  return Number(row?.["now"]);
}
