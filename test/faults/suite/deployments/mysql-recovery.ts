/** A MariaDB primary and an asynchronous replica behind one address, for the recovery scenarios. */
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { follow, type LogPosition, promote, startReplicatedPair } from "../../../../servers/mariadb-replication.ts";
import type { MariadbServer } from "../../../../servers/mariadb.ts";
import {
  type Deployment,
  engineFor,
  type EngineSpec,
  type Incident,
  recoveryTtlMs,
  type Scenario,
} from "../deployment.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { failovers, type FailoverSteps } from "./failovers.ts";
import { copyTables } from "./mysql-failover.ts";
import { leftovers, sessions } from "./mysql.ts";

export async function mysqlRecoveryDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const pair = await startReplicatedPair({ settings: ["innodb-flush-log-at-trx-commit=0"] });
  const { link } = pair;
  let { primary, replica } = pair;
  const servers = [primary, replica];
  const proxy = await startFaultProxy(primary.port);
  const url = new URL(primary.url);
  url.port = String(proxy.port);
  const spec: EngineSpec = { kind: "mysql", options: { url: url.href } };
  const first = engineFor(spec);
  await first.open(); // creates the tables
  await first.close();
  const steps: FailoverSteps = {
    prepare: async () => link.set({ toClient: "stall" }),
    primary: () => primary,
    async promote() {
      link.set({ refuse: true });
      await promote(replica, link);
      [primary, replica] = [replica, primary];
      proxy.moveTo(primary.port);
    },
    async repair() {
      await replica.restart();
      link.moveTo(primary.port);
      link.set({ refuse: false });
      await follow(replica, primary, link, await copySnapshot(primary, replica));
    },
  };
  const restart: Incident = {
    name: "restarts with lazy flushing",
    cause: "restart",
    freezesHolder: true,
    // The binary log keeps commits that the tables lose, so the replica stays behind until the next failover rebuilds it.
    prepare: async () => link.set({ toClient: "stall" }),
    happen: () => primary.restart(),
  };
  return {
    engine: "mysql",
    what: "a MariaDB primary with lazy flushing and an asynchronous replica behind one address",
    traits: first.traits,
    spec,
    ttlMs: recoveryTtlMs(scenario),
    roundingMs: 0,
    faults: [],
    procedures: [],
    incidents: [...failovers(steps), { name: "connections reset", happen: async () => proxy.reset() }, restart],
    servers: () => probeTargets("mysql", servers),
    serving: async () => {},
    leftovers: () => leftovers(primary),
    remains: () => sessions(primary),
    logs: () => servers.map((server) => server.output()),
    stop: async () => {
      await proxy.close();
      await pair.stop();
    },
  };
}

/** Copies the tables while clients write to them, and resolves to the position from which `target` must follow. */
async function copySnapshot(source: MariadbServer, target: MariadbServer): Promise<LogPosition> {
  await source.query("START TRANSACTION WITH CONSISTENT SNAPSHOT");
  const [file, position] = await source.query("SHOW STATUS LIKE 'binlog_snapshot_%'");
  await copyTables(source, target);
  await source.query("COMMIT");
  return { file: String(file?.["Value"]), position: Number(position?.["Value"]) };
}
