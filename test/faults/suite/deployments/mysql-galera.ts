/** A Galera cluster of two MariaDB nodes, with clients on both. */
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { startGalera } from "../../../../servers/galera.ts";
import { DEFAULT_TTL_MS, engineFor, type Deployment, type EngineSpec, type Scenario } from "../deployment.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { lateDelivery, networkConditions, networkFaults } from "../network.ts";
import { frozen, until } from "../server-faults.ts";
import { killSessions, mysqlLoginProcedures, OURS } from "./mysql.ts";
import { COMMAND_TIMEOUT_MS } from "./redis.ts";

export async function mysqlGaleraDeployment(random: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const cluster = await startGalera();
  const { nodes } = cluster;
  const proxies = await Promise.all(nodes.map((node) => startFaultProxy(node.port)));
  const commandTimeoutMs = scenario === "maintenance" ? undefined : COMMAND_TIMEOUT_MS;
  const specs = nodes.map((node, index): EngineSpec => {
    const url = new URL(node.url);
    url.port = String(proxies[index]?.port);
    return { kind: "mysql", options: { url: url.href, commandTimeoutMs } };
  });
  const first = engineFor(random.pick(specs));
  await first.open(); // creates the tables
  await first.close();
  const sessions = (): Promise<Record<string, unknown>[][]> => Promise.all(nodes.map((node) => node.query(OURS)));
  return {
    engine: "mysql-galera",
    what: "two MariaDB nodes in a Galera cluster, clients on both",
    traits: first.traits,
    /** Each client gets a random node. */
    get spec() {
      return random.pick(specs);
    },
    ttlMs: scenario === "maintenance" ? DEFAULT_TTL_MS : 3_000,
    roundingMs: 2_500,
    faults: [
      frozen("nodes frozen", () => random.pick(nodes)),
      { name: "sessions killed", impact: "delay", run: () => killSessions(random.pick(nodes)) },
      ...networkFaults(proxies),
    ],
    procedures: [...mysqlLoginProcedures(() => nodes), lateDelivery(proxies, 7_000)],
    conditions: networkConditions(proxies),
    servers: () => probeTargets("mysql", nodes),
    serving: () =>
      until("both nodes serve", async () => {
        const ready = await Promise.all(nodes.map((node) => node.query("SHOW STATUS LIKE 'wsrep_ready'")));
        return ready.every(([row]) => row?.["Value"] === "ON");
      }),
    leftovers: async () => {
      const [row] = await nodes[0].query("SELECT count(*) AS n FROM holdfast_requests WHERE name NOT LIKE '%:%'");
      return Number(row?.["n"]) === 0 ? [] : [`${String(row?.["n"])} rows of requests`];
    },
    remains: async () => (await sessions()).flat().map(({ id }) => `the session ${String(id)}`),
    logs: () => nodes.map((node) => node.output()),
    stop: async () => {
      await Promise.all(proxies.map((proxy) => proxy.close()));
      await cluster.stop();
    },
  };
}
