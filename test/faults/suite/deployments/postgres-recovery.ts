/** A PostgreSQL primary and an asynchronous standby behind one address, for the recovery scenarios. */
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { startStandby, urlThrough } from "../../../../servers/postgres-replicas.ts";
import { startPostgres } from "../../../../servers/postgres.ts";
import { type Deployment, engineFor, type EngineSpec, recoveryTtlMs, type Scenario } from "../deployment.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { failovers, type FailoverSteps } from "./failovers.ts";
import { leftovers, sessions } from "./postgres.ts";

export async function postgresRecoveryDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  let primary = await startPostgres();
  let standby = await startStandby(primary);
  let former = primary;
  const proxy = await startFaultProxy(primary.port);
  const spec: EngineSpec = { kind: "postgres", options: { url: urlThrough(proxy, primary.url) } };
  const first = engineFor(spec);
  await first.open(); // creates the tables
  await first.close();
  const steps: FailoverSteps = {
    prepare: async () => standby.link.set({ toClient: "stall" }),
    primary: () => primary,
    async promote() {
      former = primary;
      await standby.promote();
      primary = standby.server;
      proxy.moveTo(primary.port);
    },
    async repair() {
      await Promise.all([standby.link.close(), former.stop()]);
      standby = await startStandby(primary);
    },
  };
  return {
    engine: "postgres",
    what: "a PostgreSQL primary and an asynchronous standby behind one address",
    traits: first.traits,
    spec,
    ttlMs: recoveryTtlMs(scenario),
    roundingMs: 0,
    faults: [],
    procedures: [],
    incidents: [
      ...failovers(steps),
      { name: "restarts with data", happen: () => primary.restart() },
      ...failovers(steps),
    ],
    servers: () => probeTargets("postgres", [...new Set([primary, standby.server])]),
    serving: async () => {},
    leftovers: () => leftovers(primary),
    remains: () => sessions(primary),
    logs: () => [primary.output(), standby.server.output()],
    stop: async () => {
      await proxy.close();
      await standby.stop();
      await primary.stop();
    },
  };
}
