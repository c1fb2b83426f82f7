/** A Cluster of three masters that keep what they acknowledged. The slots of the locks move from one to another. */
import { moveSlot } from "../../../../servers/redis-slots.ts";
import { startRedisCluster } from "../../../../servers/redis-topologies.ts";
import { REDIS_AUTH, type RedisServer } from "../../../../servers/redis.ts";
import { hashSlot } from "../../../../src/clients/redis/slot.ts";
import { engineFor, type Deployment, type EngineSpec } from "../deployment.ts";
import type { Dice } from "../dice.ts";
import { frozen, restarted } from "../server-faults.ts";
import { NAMES } from "../worker.ts";
import { redisSettings, unusual } from "./redis-settings.ts";
import { COMMAND_TIMEOUT_MS, connectionsTo, immortalKeys } from "./redis.ts";

/** A slot has a few keys at most. It stands on two nodes for as many pauses, and one more. */
const PAUSES = 3;

export async function redisClusterDeployment(seedDice: Dice): Promise<Deployment> {
  const settings = redisSettings(seedDice);
  const group = await startRedisCluster({ durable: true, nodeTimeoutMs: 1_500, settings });
  const { nodes } = group;
  const hosts = nodes.map(({ port }) => `127.0.0.1:${port}`).join(",");
  const spec: EngineSpec = {
    kind: "redis",
    options: {
      url: `redis+cluster://${REDIS_AUTH}${hosts}`,
      commandTimeoutMs: COMMAND_TIMEOUT_MS,
      connectTimeoutMs: 1_000,
    },
  };
  const owners = new Map<number, RedisServer>();
  return {
    engine: "redis-cluster",
    what: `a Cluster of three masters, appendfsync always${unusual(settings)}`,
    traits: engineFor(spec).traits,
    spec,
    ttlMs: 2_000,
    roundingMs: 0,
    faults: [
      {
        name: "slots moved",
        async run(forMs, dice) {
          await group.serving(); // a node that has just started refuses every command for a while
          const slot = hashSlot(dice.pick(NAMES));
          const from = owners.get(slot) ?? (await ownerOf(nodes, slot));
          const to = dice.pick(nodes.filter((node) => node !== from));
          await moveSlot(nodes, slot, from, to, forMs / PAUSES);
          owners.set(slot, to);
        },
      },
      frozen("nodes frozen", (dice) => dice.pick(nodes)),
      restarted("nodes killed and restarted", (dice) => dice.pick(nodes)),
      {
        name: "nodes emptied",
        breaksExclusion: true,
        run: async (_, dice) => void (await dice.pick(nodes).command("FLUSHALL")),
      },
      {
        name: "rolling restarts",
        async run() {
          for (const node of nodes) {
            await node.restart();
            await group.serving();
          }
        },
      },
      {
        name: "connections killed",
        async run(_, dice) {
          const node = dice.pick(nodes);
          for (const type of ["normal", "pubsub"]) await node.command("CLIENT", "KILL", "TYPE", type, "SKIPME", "yes");
        },
      },
    ],
    serving: () => group.serving(),
    leftovers: () => immortalKeys(nodes),
    remains: () => connectionsTo(nodes),
    stop: () => group.stop(),
  };
}

async function ownerOf(nodes: readonly RedisServer[], slot: number): Promise<RedisServer> {
  const ranges = (await nodes[0]?.command("CLUSTER", "SLOTS")) as [first: number, last: number, [unknown, number]][];
  const range = ranges.find(([first, last]) => first <= slot && slot <= last);
  const owner = nodes.find(({ port }) => port === range?.[2][1]);
  if (owner === undefined) throw new Error(`no node has the slot ${slot}`);
  return owner;
}
