/** Redis without persistence and with asynchronous replicas, for the recovery scenarios: behind one address, Sentinel, Cluster. */
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { moveSlot } from "../../../../servers/redis-slots.ts";
import { startRedisCluster, startSentinelRedis } from "../../../../servers/redis-topologies.ts";
import { REDIS_ADMIN_PASSWORD, REDIS_AUTH, type RedisServer, startRedis } from "../../../../servers/redis.ts";
import { hashSlot } from "../../../../src/clients/redis/topology/slot.ts";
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
import { until } from "../server-faults.ts";
import { LONG_HOLDS } from "../workloads/elections.ts";
import { failovers } from "./failovers.ts";
import { ownerOf } from "./redis-cluster.ts";
import { connectionsTo, immortalKeys, migrationsDisconnected, replicating } from "./redis.ts";

/** Longer than a new client would wait for a server that has just started, with the rounding of the uptime. */
const UNREACHABLE_MS = 3_000;

export async function redisRecoveryDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const ttlMs = recoveryTtlMs(scenario, UNREACHABLE_MS + 1_000);
  const servers = await Promise.all([startRedis(), startRedis()]);
  let [primary, replica] = servers;
  const serving = (): Promise<void> => replicating(async () => primary, 1);
  const follow = async (): Promise<void> => {
    await replica.command("REPLICAOF", "127.0.0.1", primary.port);
    await serving();
  };
  await follow();
  const proxy = await startFaultProxy(primary.port);
  const [runningFailover, deadFailover] = failovers({
    prepare: () => interruptReplication(primary, [replica]),
    primary: () => primary,
    async promote() {
      await replica.promote();
      [primary, replica] = [replica, primary];
      proxy.moveTo(primary.port);
    },
    async repair() {
      await Promise.all([allowReplication([primary]), replica.restartEmpty()]);
      await follow();
    },
  });
  const restart = emptyRestart(() => primary, serving);
  const replacement: Incident = {
    ...restart,
    name: "empty replacements that become reachable late",
    async happen() {
      proxy.set({ refuse: true });
      await primary.restartEmpty();
      await sleep(UNREACHABLE_MS);
      proxy.set({ refuse: false });
    },
  };
  const reset: Incident = { name: "connections reset", happen: async () => proxy.reset() };
  const [flush, frozenFlush, longFlush] = flushes(() => primary);
  return {
    ...clientsOf(`redis://${REDIS_AUTH}${proxy.address}`, ttlMs),
    engine: "redis",
    what: "a primary without persistence and an asynchronous replica behind one address",
    incidents: [flush, runningFailover, replacement, longFlush, reset, flush, restart, deadFailover, frozenFlush],
    servers: () => probeTargets("redis", servers),
    serving,
    leftovers: () => immortalKeys([primary]),
    remains: () => connectionsTo(servers),
    stop: async () => void (await Promise.all([proxy.close(), ...servers.map((server) => server.stop())])),
  };
}

export async function sentinelRecoveryDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const ttlMs = recoveryTtlMs(scenario);
  const group = await startSentinelRedis({ downAfterMs: downAfterMs(ttlMs) });
  const servers = [group.master, ...group.replicas];
  const addresses = group.sentinels.map(({ port }) => `127.0.0.1:${port}`).join(",");
  let master = group.master;
  let former = master;
  const others = (): RedisServer[] => servers.filter((server) => server !== master);
  const serving = (): Promise<void> => replicating(async () => master, 2);
  const untilSwitched = (): Promise<void> =>
    until("the Sentinels have chosen another master", async () => {
      const port = await group.masterPort();
      master = servers.find((server) => server.port === port) ?? former;
      return master !== former;
    });
  const [runningFailover, deadFailover] = failovers({
    async prepare() {
      former = master;
      await interruptReplication(master, others());
    },
    primary: () => master,
    async promote() {
      master = await group.failOver();
      await allowReplication(others());
    },
    replaceDead: () => allowReplication(others()).then(untilSwitched),
    async repair() {
      // A Sentinel that still names the former master would lead clients to an empty server.
      await until("all Sentinels name the new master", async () => {
        const named = group.sentinels.map((each) =>
          each.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", group.masterName),
        );
        return (await Promise.all(named)).every((address) => Number((address as string[])[1]) === master.port);
      });
      await former.restartEmpty();
      // A promotion rewrites the configuration file, with the password that interrupted the replication.
      await allowReplication(servers);
      await configure(former, "REPLICAOF", "127.0.0.1", master.port);
      await serving();
    },
  });
  const restart = emptyRestart(() => master, serving);
  const [flush, frozenFlush, longFlush] = flushes(() => master);
  return {
    ...clientsOf(`redis+sentinel://${REDIS_AUTH}${addresses}/${group.masterName}`, ttlMs),
    engine: "redis-failover-unconfirmed",
    what: "a master without persistence, two asynchronous replicas, three Sentinels",
    incidents: [runningFailover, flush, restart, deadFailover, longFlush, flush, frozenFlush],
    servers: () => probeTargets("redis", [...servers, ...group.sentinels]),
    serving,
    leftovers: () => immortalKeys([master]),
    remains: async () => (await connectionsTo(servers)).filter((line) => !/name=sentinel-|flags=[SM]/.test(line)),
    stop: () => group.stop(),
  };
}

export async function clusterRecoveryDeployment(_: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const ttlMs = recoveryTtlMs(scenario);
  const nodeTimeoutMs = downAfterMs(ttlMs);
  const settings = [`cluster-node-timeout ${nodeTimeoutMs}`];
  const group = await startRedisCluster({ replicas: 1, nodeTimeoutMs, settings });
  // A failover swaps an element of one list with that of the other.
  const [masters, replicas] = [[...group.nodes], [...group.replicas]];
  const all = [...masters, ...replicas];
  const serving = async (): Promise<void> => {
    for (const master of masters) await replicating(async () => master, 1);
    await untilServing(all);
  };
  await serving();
  const failoversOf = (shard: number): [Incident, Incident] => {
    const untilPromoted = async (): Promise<void> => {
      [masters[shard], replicas[shard]] = [replicas[shard], masters[shard]];
      await allowReplication([masters[shard]]);
      await until(
        "the replica is promoted",
        async () => ((await masters[shard].command("ROLE")) as string[])[0] === "master",
      );
      await untilServing(masters);
    };
    return failovers({
      async prepare() {
        await interruptReplication(masters[shard], [replicas[shard]]);
        return await namesOn(masters[shard]);
      },
      primary: () => masters[shard],
      // The former master serves until the new one's announcement reaches it, and then redirects its clients.
      promote: () => replicas[shard].command("CLUSTER", "FAILOVER", "TAKEOVER").then(untilPromoted),
      replaceDead: untilPromoted,
      repair: () => replicas[shard].restart().then(serving),
    });
  };
  const [takeover] = failoversOf(0);
  const [, election] = failoversOf(2);
  const restart = (shard: number): Incident => ({
    name: "empty restarts",
    cause: "restart",
    freezesHolder: true,
    prepare: () => namesOn(masters[shard]),
    async happen() {
      // The node has no snapshot, but must keep the file that lists its slots.
      await masters[shard].restart();
      await untilServing(masters);
    },
    repair: serving,
  });
  const flush = (shard: number): Incident => ({
    name: "flushes",
    cause: "flush",
    freezesHolder: true,
    prepare: () => namesOn(masters[shard]),
    happen: () => masters[shard].command("FLUSHALL"),
  });
  const statisticsReset: Incident = {
    name: "statistics reset",
    happen: () => Promise.all(masters.map((master) => master.command("CONFIG", "RESETSTAT"))),
  };
  const resharding: Incident = {
    name: "slots moved",
    async happen() {
      const slot = hashSlot(LONG_HOLDS[0]);
      const from = await ownerOf(masters, slot);
      await moveSlot(masters, slot, from, masters[(masters.indexOf(from) + 1) % masters.length], 100);
    },
  };
  return {
    ...clientsOf(`redis+cluster://${REDIS_AUTH}${masters.map(({ port }) => `127.0.0.1:${port}`).join(",")}`, ttlMs),
    engine: "redis-cluster",
    what: "a Cluster of three masters without persistence, with an asynchronous replica each",
    incidents: [takeover, flush(1), statisticsReset, restart(1), resharding, election, flush(0), flush(2)],
    servers: () => probeTargets("redis", all),
    serving,
    leftovers: () => immortalKeys(masters),
    endUnrelatedConnections: () => migrationsDisconnected(all),
    remains: () => connectionsTo(all),
    stop: () => group.stop(),
  };
}

/** How long Sentinel and the Cluster take to declare a master failed. A shorter time could mistake a busy machine for that. */
function downAfterMs(ttlMs: number): number {
  return Math.min(3_000, ttlMs / 2);
}

function clientsOf(
  url: string,
  ttlMs: number,
): Pick<Deployment, "spec" | "traits" | "ttlMs" | "roundingMs" | "faults" | "procedures"> {
  const spec: EngineSpec = { kind: "redis", options: { url } };
  return { spec, traits: engineFor(spec).traits, ttlMs, roundingMs: 0, faults: [], procedures: [] };
}

function flushes(master: () => RedisServer): [Incident, Incident, Incident] {
  const flush = { cause: "flush", hasRollCall: true, happen: () => master().command("FLUSHALL") } as const;
  return [
    { ...flush, name: "flushes" },
    { ...flush, name: "flushes with a frozen holder", freezesHolder: true },
    { ...flush, name: "flushes with a frozen holder of a long lease", freezesHolder: true, leases: 2 },
  ];
}

function emptyRestart(master: () => RedisServer, repair: () => Promise<void>): Incident {
  const happen = (): Promise<void> => master().restartEmpty();
  return { name: "empty restarts", cause: "restart", freezesHolder: true, happen, repair };
}

/** The replicas miss every later write. Freezing them would not do, because the kernel would buffer the writes. */
async function interruptReplication(master: RedisServer, replicas: readonly RedisServer[]): Promise<void> {
  for (const replica of replicas) await replica.command("CONFIG", "SET", "masterauth", "wrong");
  await master.command("CLIENT", "KILL", "TYPE", "replica");
}

async function allowReplication(replicas: readonly RedisServer[]): Promise<void> {
  for (const replica of replicas) await configure(replica, "CONFIG", "SET", "masterauth", REDIS_ADMIN_PASSWORD);
}

/** A Sentinel that reconfigures a server closes its connections, and with them a command in flight. */
function configure(server: RedisServer, ...command: (string | number)[]): Promise<void> {
  return until(`the server accepts ${command[0]}`, async () =>
    String(await server.command(...command)).startsWith("OK"),
  );
}

function untilServing(nodes: readonly RedisServer[]): Promise<void> {
  return until("the Cluster serves", async () => {
    const infos = await Promise.all(nodes.map((node) => node.command("CLUSTER", "INFO")));
    return infos.every((info) => String(info).includes("cluster_state:ok"));
  });
}

/** A test for the names whose slots `master` has now. */
async function namesOn(master: RedisServer): Promise<(name: string) => boolean> {
  const ranges = (await master.command("CLUSTER", "SLOTS")) as [first: number, last: number, [unknown, number]][];
  const own = ranges.filter(([, , [, port]]) => port === master.port);
  return (name) => own.some(([first, last]) => first <= hashSlot(name) && hashSlot(name) <= last);
}
