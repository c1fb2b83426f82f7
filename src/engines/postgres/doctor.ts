/** What `holdfast doctor` finds on PostgreSQL. Writes nothing; the one notification is to ourselves. */
import { clockDifference, examine, judgeRoundTrips, measure, wakeups } from "../../core/diagnostics/examination.ts";
import { broken, type Finding, good, unsafe } from "../../core/diagnostics/finding.ts";
import { type Connection, connectsWithinMs } from "./connection.ts";
import { asHoldfastError } from "./failure.ts";
import { readServer } from "./server-info.ts";
import type { StoreSettings } from "./store.ts";

const DETAILS = `
  SELECT json_build_object(
    'mayCreate', CASE WHEN to_regnamespace(quote_ident($1)) IS NULL THEN has_database_privilege(current_database(), 'CREATE')
      ELSE has_schema_privilege(quote_ident($1), 'CREATE') END,
    'procedures', ARRAY(SELECT proname FROM pg_proc
      WHERE pronamespace = to_regnamespace(quote_ident($1)) AND proname LIKE 'request\\_v%' ORDER BY proname),
    'missingRights', ARRAY(SELECT wanted || ' on ' || relname FROM pg_class, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS wanted
      WHERE relnamespace = to_regnamespace(quote_ident($1)) AND relkind = 'r' AND NOT has_table_privilege(pg_class.oid, wanted)),
    'replicas', (SELECT count(*) FROM pg_stat_replication),
    'synchronous', current_setting('synchronous_standby_names'),
    'commit', current_setting('synchronous_commit')
  )::text AS answer`;

interface Details {
  readonly mayCreate: boolean;
  readonly procedures: readonly string[];
  readonly missingRights: readonly string[];
  readonly replicas: number;
  readonly synchronous: string;
  readonly commit: string;
}

export function diagnose(settings: StoreSettings): Promise<readonly Finding[]> {
  return examine(settings.clock, look(settings), asHoldfastError);
}

async function* look(settings: StoreSettings): AsyncIterable<Finding> {
  const { clock, driver, schema, migrate } = settings;
  const withinMs = connectsWithinMs(settings.commandTimeoutMs);
  const connection = await driver.connect(withinMs);
  try {
    const { isPooled, hasSchema, findings } = await readServer(connection, schema);
    yield good("connection", isPooled ? "a pooler answers, with another session each time" : "the server answers");
    yield* findings;
    if (findings.some(({ verdict }) => verdict === "broken")) return;
    const details = JSON.parse((await connection.run(DETAILS, [schema], "")) ?? "{}") as Details;
    yield judgeCommits(details);
    yield judgeReplicas(details);
    yield hasSchema ? judgeRights(details, schema) : judgeMissing(details, schema, migrate);
    const channel = `holdfast_${Buffer.from(clock.randomBytes(12)).toString("hex")}`;
    yield await withListener(
      () => driver.connect(withinMs),
      (listener) => {
        return wakeups(clock, async (arrived) => {
          await listener.listen(channel, arrived);
          await connection.run("SELECT pg_notify($1, 'doctor')::text AS answer", [channel], "");
        });
      },
    );
    yield await clockDifference(clock, async () => Number(await connection.run(NOW, [], "")));
    yield judgeRoundTrips(await measure(clock, () => connection.run("SELECT '' AS answer", [], "")));
  } finally {
    connection.destroy();
  }
}

const NOW = "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::text AS answer";

async function withListener(
  connect: () => Promise<Connection>,
  work: (listener: Connection) => Promise<Finding>,
): Promise<Finding> {
  const listener = await connect();
  try {
    return await work(listener);
  } finally {
    listener.destroy();
  }
}

function judgeCommits({ commit }: Details): Finding {
  const found = `synchronous_commit is ${commit}`;
  return good("settings", commit === "off" ? `${found}, but Holdfast flushes what it grants all the same` : found);
}

function judgeReplicas({ replicas, synchronous, commit }: Details): Finding {
  const found = `${replicas} connected, synchronous_standby_names is '${synchronous}'`;
  if (synchronous !== "" && replicas === 0) {
    return broken(
      "replicas",
      found,
      "each grant waits for a replica that is not there: start it, or empty the setting",
    );
  }
  if (replicas === 0 || (synchronous !== "" && commit !== "local")) return good("replicas", found);
  return unsafe(
    "replicas",
    `${found}: a failover forgets the latest locks`,
    synchronous === "" ? "name the replicas in synchronous_standby_names" : "set synchronous_commit to on",
  );
}

function judgeRights({ missingRights }: Details, schema: string): Finding {
  if (missingRights.length === 0) return good("tables", `in the schema ${schema}; this user may read and write them`);
  const found = `this user lacks ${missingRights.join(", ")} in the schema ${schema}`;
  return broken("tables", found, "`holdfast sql postgres` prints the least privileges");
}

function judgeMissing({ procedures, mayCreate }: Details, schema: string, migrate: boolean): Finding {
  const found =
    procedures.length === 0
      ? `the tables of Holdfast are not in the schema ${schema} yet`
      : `the schema ${schema} has only the procedures of another release (${procedures.join(", ")})`;
  if (migrate && mayCreate) return good("tables", found, "the first connection makes what is missing");
  const why = migrate ? "this user may not create them" : "migrate=false forbids to make them";
  return broken("tables", `${found}, and ${why}`, "`holdfast sql postgres` prints them for somebody who may");
}
