/** How the SQL engines turn a server's replies into a reading of the marker. The replies are scripted. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as mysql from "../../src/engines/mysql/marker-table.ts";
import * as postgres from "../../src/engines/postgres/marker-table.ts";

const MARIADB = { server_id: "1", hostname: "h", port: "3306", datadir: "/d" };
const LAZY = { innodb_flush_log_at_trx_commit: "2" };
const GALERA = { wsrep_on: "ON" };
const STATUS = [
  { Variable_name: "WSREP_CLUSTER_STATE_UUID", Value: "cluster", started_at_s: null },
  { Variable_name: "UPTIME", Value: "10", started_at_s: "900" },
];
const LAZY_MARKER = "server abc 800 none 0 1";

/** `reads` lists, for each query, whether it included the status. */
function mysqlServer(variables, { keys = [], statusError, expectsStatus = false } = {}) {
  const reads = [];
  const table = mysql.markerTable(async ({ sql }) => {
    const hasStatus = sql.includes("global_status");
    reads.push(hasStatus);
    if (hasStatus && statusError !== undefined) throw statusError;
    return [
      ...Object.entries({ ...variables, now_ms: 5 }).map(([Variable_name, Value]) => ({ Variable_name, Value })),
      ...keys.map((key) => ({ result: "marker", request_id: Buffer.from(key) })),
      ...(hasStatus ? STATUS : []),
    ];
  }, expectsStatus);
  return { table, reads };
}

for (const [what, variables, identity, process] of [
  ["MariaDB", MARIADB, "1 h 3306 /d"],
  ["MariaDB with lazy flushing", { ...MARIADB, ...LAZY }, "1 h 3306 /d", { startedAtS: 900, isLazy: true }],
  ["MySQL", { ...MARIADB, server_uuid: "uuid", group_replication_group_name: null }, "uuid"],
  ["Group Replication", { server_uuid: "uuid", group_replication_group_name: "group", ...LAZY }, "group"],
  ["Galera", { ...MARIADB, ...GALERA, ...LAZY }, "cluster"],
  ["a Galera library that is turned off", { ...MARIADB, wsrep_on: "OFF", wsrep_provider: "g.so" }, "1 h 3306 /d"],
  ["Percona XtraDB Cluster", { server_uuid: "uuid", wsrep_provider: "/none/none" }, "cluster"],
  ["Percona without a provider", { server_uuid: "uuid", wsrep_provider: "NONE" }, "uuid"],
  ["a server that hides its identity", {}, undefined],
] as const) {
  test(`the reading of ${what}`, async () => {
    const reading = await mysqlServer(variables, { keys: ["server x"] }).table.read();
    assert.deepEqual(reading, identity && { identity, nowMs: 5, process, keys: ["server x"] });
  });
}

for (const [what, variables, options, expected] of [
  ["never on a durable server", MARIADB, {}, [false, false]],
  ["never in a replication group", { group_replication_group_name: "group", ...LAZY }, {}, [false, false]],
  ["from the first check of a lazy server on", { ...MARIADB, ...LAZY }, {}, [false, true, true]],
  ["while a marker names a lazy process", MARIADB, { keys: ["server x", LAZY_MARKER] }, [false, true, true]],
  ["once if it was expected in vain", MARIADB, { expectsStatus: true }, [true, false]],
] as const) {
  test(`MySQL's status is read ${what}`, async () => {
    const { table, reads } = mysqlServer(variables, options);
    await table.read();
    await table.read();
    assert.deepEqual(reads, expected);
  });
}

test("a denied status hides the start, but a broken connection fails the check", async () => {
  const readWith = (statusError) => mysqlServer({ ...MARIADB, ...LAZY }, { statusError }).table.read();
  const { identity, process } = await readWith(Object.assign(new Error("denied"), { errno: 1142 }));
  assert.deepEqual([identity, process], ["1 h 3306 /d", undefined]);
  await assert.rejects(readWith(new Error("reset")), /reset/);
});

test("MySQL adds a marker before it deletes others, and sends only the statements that it needs", async () => {
  const sent = [];
  const table = mysql.markerTable(async ({ sql }) => sent.push(sql.match(/INSERT|DELETE/g)), false);
  await table.write("new", ["old"]);
  await table.write("new", []);
  await table.write(undefined, ["old"]);
  assert.deepEqual(sent, [["INSERT", "DELETE"], ["INSERT"], ["DELETE"]]);
});

/** Reads from a server on which the marker's query, the probe of its functions and `SELECT 1` fail with these codes. */
function readPostgres(queryCode, probeCode, pingCode) {
  const answer = async (code) => {
    if (code !== undefined) throw Object.assign(new Error(`failed with ${code}`), { code });
  };
  const connection = {
    run: () => answer(queryCode),
    runScript: (sql) => answer(sql === "SELECT 1" ? pingCode : probeCode),
  };
  return postgres.markerTable(connection, { readMarker: { text: "" } }).read();
}

test("PostgreSQL hides its identity only if it refuses the functions and answers otherwise", async () => {
  for (const code of ["42501", "0A000", "XX008"]) assert.equal(await readPostgres(code, code), undefined);
  await assert.rejects(readPostgres("42501"), /42501/);
  await assert.rejects(readPostgres("42501", "57P01"), /57P01/);
  await assert.rejects(readPostgres("XX000", "XX000", "XX001"), /XX001/);
  for (const code of ["08006", "25P02", "40001", "55P03", "3F000", "42P01", "53200", "57014", "ECONNRESET", ""])
    await assert.rejects(readPostgres(code, "42501"), { code });
});
