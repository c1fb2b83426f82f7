/** A Cluster of three durable masters, between which the locks' slots move. */
import { moveSlot } from "../../../../servers/redis-slots.ts";
import { startRedisCluster } from "../../../../servers/redis-topologies.ts";
import { REDIS_AUTH, type RedisServer } from "../../../../servers/redis.ts";
import { hashSlot } from "../../../../src/clients/redis/topology/slot.ts";
import {
  DEFAULT_TTL_MS,
  engineFor,
  type Deployment,
  type EngineSpec,
  type Scenario,
  type Stage,
} from "../deployment.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { frozen, restarted, until } from "../server-faults.ts";
import { NAMES } from "../workloads/contention.ts";
import { LONG_HOLDS } from "../workloads/elections.ts";
import { redisSettings, unusual } from "./redis-settings.ts";
import {
  COMMAND_TIMEOUT_MS,
  connectionsTo,
  immortalKeys,
  migrationsDisconnected,
  redisLoginProcedures,
  replicating,
} from "./redis.ts";

/** A slot has only a few keys. It is split between two nodes for one pause per key, plus one. */
const PAUSES = 3;

export async function redisClusterDeployment(seedRandom: SeededRandom, scenario: Scenario): Promise<Deployment> {
  const settings = redisSettings(seedRandom);
  const isPlanned = scenario === "maintenance";
  const topology = isPlanned ? { replicas: 1, nodeTimeoutMs: 15_000 } : { nodeTimeoutMs: 1_500 };
  const group = await startRedisCluster({ durable: true, settings, ...topology });
  // A failover swaps an element of one list with that of the other.
  const [nodes, replicas] = [[...group.nodes], [...group.replicas]];
  const all = [...nodes, ...replicas];
  const hosts = nodes.map(({ port }) => `127.0.0.1:${port}`).join(",");
  const spec: EngineSpec = {
    kind: "redis",
    options: {
      url: `redis+cluster://${REDIS_AUTH}${hosts}`,
      ...(isPlanned ? {} : { commandTimeoutMs: COMMAND_TIMEOUT_MS, connectTimeoutMs: 1_000 }),
    },
  };
  const move = async (name: string, forMs: number, random: SeededRandom): Promise<void> => {
    await group.serving(); // A node that has just started refuses every command for a while.
    const slot = hashSlot(name);
    const from = await ownerOf(nodes, slot);
    await moveSlot(nodes, slot, from, random.pick(nodes.filter((node) => node !== from)), forMs / PAUSES);
  };
  const failOver = async (shard: number): Promise<void> => {
    const [master, replica] = [nodes[shard], replicas[shard]];
    if (master === undefined || replica === undefined) throw new Error(`shard ${shard} has no replica`);
    await replicating(async () => master, 1);
    const isMaster = async () => String(await replica.command("INFO", "replication")).includes("role:master");
    const attempt = async (): Promise<boolean> => {
      await replica.command("CLUSTER", "FAILOVER");
      return await until("the attempt succeeds", isMaster, 6_000).then(() => true);
    };
    // Redis abandons an attempt after five seconds, and holds no other election for four node timeouts.
    await until("the replica is promoted", async () => (await isMaster()) || (await attempt()), 150_000);
    await replicating(async () => replica, 1);
    [nodes[shard], replicas[shard]] = [replica, master];
  };
  const restartReplica = async (shard: number, stage: Stage): Promise<void> => {
    await replicas[shard]?.restart();
    // The configuration file has the short timeout with which the cluster was formed.
    await replicas[shard]?.command("CONFIG", "SET", "cluster-node-timeout", topology.nodeTimeoutMs);
    // An election fails until the node has reconnected to the cluster bus, and cannot be repeated for four node timeouts.
    await stage.steady(2_000);
  };
  return {
    engine: "redis-cluster",
    what: `a Cluster of three masters${isPlanned ? " with a replica each" : ""}, appendfsync always${unusual(settings)}`,
    traits: engineFor(spec).traits,
    spec,
    ttlMs: scenario === "maintenance" ? DEFAULT_TTL_MS : 2_000,
    roundingMs: 0,
    faults: [
      { name: "slots moved", run: (forMs, random) => move(random.pick(NAMES), forMs, random) },
      frozen("nodes frozen", (random) => random.pick(nodes)),
      { ...restarted("nodes killed and restarted", (random) => random.pick(nodes)), closes: "restart" },
      {
        name: "nodes emptied",
        closes: "flush",
        losesData: true,
        run: async (_, random) => void (await random.pick(nodes).command("FLUSHALL")),
      },
      {
        name: "rolling restarts",
        closes: "restart",
        async run() {
          for (const node of nodes) {
            await node.restart();
            await group.serving();
          }
        },
      },
      {
        name: "connections killed",
        impact: "delay",
        async run(_, random) {
          const node = random.pick(nodes);
          for (const type of ["normal", "pubsub"]) await node.command("CLIENT", "KILL", "TYPE", type, "SKIPME", "yes");
        },
      },
    ],
    procedures: [
      {
        name: "planned failovers",
        run: (stage) => stage.closing("failover", () => failOver(stage.random.whole(nodes.length))),
      },
      { name: "slots moved", run: ({ random }) => move(random.pick(LONG_HOLDS), 3_000, random) },
      {
        name: "rolling restarts",
        async run(stage) {
          for (const shard of nodes.keys()) {
            await restartReplica(shard, stage);
            await stage.closing("failover", () => failOver(shard));
            await restartReplica(shard, stage);
          }
        },
      },
      ...redisLoginProcedures(all),
    ],
    servers: () => probeTargets("redis", all),
    serving: () => group.serving(),
    leftovers: () => immortalKeys(nodes),
    endUnrelatedConnections: () => migrationsDisconnected(all),
    remains: () => connectionsTo(all),
    stop: () => group.stop(),
  };
}

export async function ownerOf(nodes: readonly RedisServer[], slot: number): Promise<RedisServer> {
  const ranges = (await nodes[0]?.command("CLUSTER", "SLOTS")) as [first: number, last: number, [unknown, number]][];
  const range = ranges.find(([first, last]) => first <= slot && slot <= last);
  const owner = nodes.find(({ port }) => port === range?.[2][1]);
  if (owner === undefined) throw new Error(`no node has the slot ${slot}`);
  return owner;
}
