/**
 * A MariaDB primary whose commits wait for a semi-synchronous replica, behind one address. The primary is killed and the
 * replica promoted, also after the primary's last commits were cancelled. No failover excuses a violation.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import {
  cancelWaitingCommits,
  enableSemiSync,
  follow,
  type LogPosition,
  logPosition,
  promote,
  startReplicatedPair,
} from "../../../../servers/mariadb-replication.ts";
import type { MariadbServer } from "../../../../servers/mariadb.ts";
import type { HeldLock } from "../../../../src/index.ts";
import { DEFAULT_TTL_MS, engineFor, type Deployment, type EngineSpec, type Scenario } from "../deployment.ts";
import { networkConditions, networkFaults } from "../network.ts";
import { product } from "../product.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { frozen, until } from "../server-faults.ts";
import { killSessions, OURS } from "./mysql.ts";
import { COMMAND_TIMEOUT_MS } from "./redis.ts";

/** Longer than a failover, so that holders from before it meet those from after it. */
const SHORT_TTL_MS = 6_000;
const CANCELLING_MS = 1_500;
const WITNESS_LOCKS = 4;

export async function mysqlFailoverDeployment(seedRandom: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const waitPoint = seedRandom.pick(["AFTER_SYNC", "AFTER_COMMIT"]);
  const pair = await startReplicatedPair();
  const { link } = pair;
  let { primary, replica } = pair;
  const servers = [primary, replica];
  await enableSemiSync(primary, { waitPoint });
  const proxy = await startFaultProxy(primary.port);
  const url = new URL(primary.url);
  url.port = String(proxy.port);
  const hasDefaults = scenario === "maintenance";
  const commandTimeoutMs = hasDefaults ? undefined : COMMAND_TIMEOUT_MS;
  const spec: EngineSpec = { kind: "mysql", options: { url: url.href, commandTimeoutMs } };
  const first = engineFor(spec);
  await first.open(); // creates the tables
  await first.close();

  const complaints: string[] = [];
  let witnessed = 0;
  const failOver = async (granted: readonly HeldLock[] = []): Promise<void> => {
    proxy.set({ refuse: true });
    await primary.kill();
    await promote(replica, link);
    for (const { name, token } of granted) {
      const rows = await replica.query(`SELECT 1 FROM holdfast_names WHERE name = ? AND last_token >= ${token}`, [
        name,
      ]);
      if (rows.length === 0) complaints.push(`${name} was granted, but is free on the promoted replica`);
    }
    [primary, replica] = [replica, primary];
    await replica.restart();
    link.moveTo(primary.port);
    await follow(replica, primary, link, await copyTables(primary, replica));
    await enableSemiSync(primary, { waitPoint });
    proxy.moveTo(primary.port);
    proxy.set({ refuse: false });
  };
  /** The workloads hold locks too briefly to span a promotion, so a witness holds some that do. */
  const cancelAndFailOver = async (): Promise<void> => {
    const witness = await product(".").connect(engineFor(spec), { lazy: true });
    const granted: HeldLock[] = [];
    const acquire = async (): Promise<void> => {
      // A request that fails is safe.
      const lock = await witness.tryAcquire(`witness:${++witnessed}`).catch(() => null);
      if (lock !== null) granted.push(lock);
    };
    await acquire();
    link.set({ toClient: "stall" });
    const attempts = Array.from({ length: WITNESS_LOCKS }, acquire);
    for (const endMs = performance.now() + CANCELLING_MS; performance.now() < endMs; await sleep(5)) {
      await cancelWaitingCommits(primary);
    }
    await failOver(granted);
    await Promise.all(attempts);
    // A plain `close` would stay connected until the leases expire, which the final check reports as a leak.
    await witness.close({ finishMs: 0 });
  };
  const slowCommits = async (commitMs: number, forMs: number): Promise<void> => {
    link.set({ delayMs: commitMs / 2 });
    await sleep(forMs);
    link.set({ delayMs: 0 });
  };
  const [promotions, cancelled] = ["primaries killed and replaced", "commits cancelled before a failover"];
  return {
    engine: "mysql-failover",
    what: `a MariaDB primary and a semi-synchronous replica, ${waitPoint}`,
    traits: first.traits,
    spec,
    ttlMs: hasDefaults ? DEFAULT_TTL_MS : SHORT_TTL_MS,
    roundingMs: 0,
    faults: [
      { name: cancelled, essential: true, closes: "failover", run: cancelAndFailOver },
      { name: promotions, essential: true, closes: "failover", run: () => failOver() },
      frozen("primaries frozen", () => primary),
      { ...frozen("replicas frozen", () => replica), essential: false },
      { name: "slow commits", impact: "delay", run: (forMs, random) => slowCommits(random.between(20, 100), forMs) },
      { name: "sessions killed", run: () => killSessions(primary) },
      ...networkFaults([proxy]),
    ],
    procedures: [
      { name: cancelled, run: (stage) => stage.closing("failover", cancelAndFailOver) },
      { name: promotions, run: (stage) => stage.closing("failover", failOver) },
      { name: "slow commits", run: ({ random }) => slowCommits(random.between(500, 2_000), DEFAULT_TTL_MS) },
    ],
    complaints,
    conditions: networkConditions([proxy]),
    servers: () => probeTargets("mysql", servers),
    serving: () => until("MariaDB serves", async () => (await primary.query("SELECT 1")).length === 1),
    leftovers: async () => {
      const [row] = await primary.query("SELECT count(*) AS n FROM holdfast_requests WHERE name NOT LIKE '%:%'");
      return Number(row?.["n"]) === 0 ? [] : [`${String(row?.["n"])} rows of requests`];
    },
    remains: async () => (await primary.query(OURS)).map(({ id }) => `the session ${String(id)}`),
    logs: () => servers.map((server) => server.output()),
    stop: async () => {
      await proxy.close();
      await pair.stop();
    },
  };
}

/** A former primary has commits that its successor lacks, so it is rebuilt. No client may be writing to `source`. */
export async function copyTables(source: MariadbServer, target: MariadbServer): Promise<LogPosition> {
  for (const table of (await source.query("SHOW TABLES")).flatMap((row) => Object.values(row) as string[])) {
    const rows = (await source.query(`SELECT * FROM ${table}`)).map((row) => Object.values(row));
    await target.query(`DELETE FROM ${table}`);
    if (rows.length > 0) await target.query(`INSERT INTO ${table} VALUES ?`, [rows]);
  }
  return await logPosition(source);
}
