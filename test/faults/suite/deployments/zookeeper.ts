/** An ensemble of three ZooKeeper servers: members are killed, frozen, cut off and restarted in turn; some seeds lose all data. */
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { startEnsemble } from "../../../../servers/zookeeper-ensemble.ts";
import { type ZooKeeperServer, ZOOKEEPER_AUTH as auth } from "../../../../servers/zookeeper.ts";
import { engineFor, type Deployment, type EngineSpec, type FaultKind } from "../deployment.ts";
import type { Dice } from "../dice.ts";
import { hoarderKilled } from "../hoarder.ts";
import { networkFaults } from "../network.ts";
import { frozen, frozenInTurn, restarted, until } from "../server-faults.ts";

const TICK_MS = 500;
const SYNC_LIMIT = 3;
const LAG_MS = (SYNC_LIMIT + 1) * TICK_MS;
const LEASE_MS = 2_500;
/** 3 MB of paths, with those that wait: no server could read the end of a session with so many again. */
const HOARD = Array.from({ length: 1_000 }, (_, n) => `${"é".repeat(250)}${n}`);

export async function zookeeperDeployment(seedDice: Dice): Promise<Deployment> {
  const forgets = seedDice.chance(0.5);
  const ensemble = await startEnsemble({ tickTimeMs: TICK_MS, syncLimit: SYNC_LIMIT });
  const { servers } = ensemble;
  const proxies = await Promise.all(servers.map(({ port }) => startFaultProxy(port)));
  const spec: EngineSpec = {
    kind: "zookeeper",
    options: {
      auth,
      servers: proxies.map(({ address }) => address).join(","),
      sessionTimeoutMs: LEASE_MS + LAG_MS,
      connectTimeoutMs: 5_000,
    },
  };
  const leader = (): Promise<ZooKeeperServer> => ensemble.leader();
  const follower = async (dice: Dice): Promise<ZooKeeperServer> => dice.pick(await ensemble.followers());
  const count = async (what: string): Promise<number> => {
    const [first] = servers;
    const answer = (await first?.ask("mntr")) ?? "";
    return Number(new RegExp(`^${what}\\t(\\d+)$`, "m").exec(answer)?.[1]);
  };
  const watches = async (): Promise<number> => {
    const answers = await Promise.all(servers.map((server) => server.ask("wchs")));
    return answers.reduce((sum, answer) => sum + Number(/Total watches:(\d+)/.exec(answer)?.[1]), 0);
  };
  return {
    engine: "zookeeper",
    what: `an ensemble of three${forgets ? "; it loses all data now and then" : ""}`,
    traits: engineFor(spec).traits,
    spec,
    ttlMs: LEASE_MS,
    roundingMs: LAG_MS + 2 * TICK_MS,
    faults: [
      ...[
        restarted("leaders killed and restarted", leader),
        restarted("followers killed and restarted", follower),
        frozen("leaders frozen", leader),
        frozen("followers frozen", follower),
      ].map((fault) => ({ ...fault, essential: false })),
      frozenInTurn("all nodes frozen in turn", servers),
      { ...rolling("rolling restarts", servers, (server) => server.restart()), essential: true },
      // Each member copies the data from the others before the next one loses its own.
      rolling("rolling restarts without data", servers, (server) => server.restartEmpty()),
      ...(forgets ? [emptied(servers)] : []),
      hoarderKilled(spec, HOARD),
      ...networkFaults(proxies),
    ],
    serving: () =>
      until("the ensemble serves", async () => {
        const modes = await Promise.all(servers.map((server) => server.mode()));
        return modes.every((mode) => mode === "leader" || mode === "follower");
      }),
    leftovers: async () => {
      // Each session watches the marker of its root.
      const [ephemerals, watched] = [
        await count("zk_ephemerals_count"),
        (await watches()) - (await count("zk_global_sessions")),
      ];
      return [
        ...(ephemerals === 0 ? [] : [`${ephemerals} ephemeral nodes`]),
        ...(watched === 0 ? [] : [`${watched} watches`]),
      ];
    },
    remains: async () => {
      const answers = await Promise.all(servers.map((server) => server.ask("dump")));
      const sessions = new Set(answers.flatMap((answer) => answer.match(/^0x[0-9a-f]+:?$/gm) ?? []));
      return [...sessions].map((session) => `the session ${session}`);
    },
    stop: async () => {
      await Promise.all(proxies.map((proxy) => proxy.close()));
      await ensemble.stop();
    },
  };
}

function rolling(
  name: string,
  servers: readonly ZooKeeperServer[],
  restart: (server: ZooKeeperServer) => Promise<void>,
): FaultKind {
  return {
    name,
    async run() {
      for (const server of servers) await restart(server);
    },
  };
}

function emptied(servers: readonly ZooKeeperServer[]): FaultKind {
  return {
    name: "ensembles restarted empty",
    breaksExclusion: true,
    async run() {
      await Promise.all(servers.map((server) => server.kill()));
      await Promise.all(servers.map((server) => server.restartEmpty()));
    },
  };
}
