/** Generated Redis deployments. internals/doctor.md describes the failures. */
import assert from "node:assert/strict";
import { freePort } from "../../servers/free-port.ts";
import { startRedisCluster, startSentinelRedis } from "../../servers/redis-topologies.ts";
import { REDIS_ADMIN_PASSWORD, REDIS_AUTH, type RedisServer } from "../../servers/redis.ts";
import { connect, diagnose } from "../../src/index.ts";
import { eventually, server } from "../engines/redis/stage.ts";
import type { SeededRandom } from "../faults/suite/random.ts";
import { type Deployment, testGenerated } from "./generated.ts";
import type { Scene } from "./outcomes.ts";
import {
  disconnect,
  documentedRules,
  preparePowerFailure,
  synchronized,
  untilInfo,
  withTransientLogin,
} from "./redis-stage.ts";

/** The ways in which a member can differ from a durable server, with the settings that they need. */
const TRAITS = {
  "no AOF": ["appendonly no"],
  everysec: ["appendfsync everysec"],
  allkeys: ["maxmemory 64mb", "maxmemory-policy allkeys-lru"],
  volatile: ["maxmemory 64mb", "maxmemory-policy volatile-lru"],
  "clock ahead": [],
  disconnected: [],
  "has a replica": [],
  "other login": [],
  declining: ["replica-priority 0", "cluster-replica-no-failover yes"],
  unannounced: ["replica-announced no"],
  snapshots: ["save 3600 1"],
};
type Trait = keyof typeof TRAITS;
const MASTER_TRAITS: Trait[] = ["no AOF", "everysec", "allkeys", "volatile", "snapshots"];
const HARMFUL: Trait[] = ["no AOF", "everysec", "allkeys", "volatile", "clock ahead", "disconnected", "has a replica"];
/** The doctor requires this lease for Sentinel's default `down-after-milliseconds`, for which a promotion can wait. */
const SENTINEL_LEASE_MS = 100_000;
const LONGER_THAN_A_LEASE_MS = SENTINEL_LEASE_MS + 10_000;

interface Plan {
  readonly topology: "plain" | "sentinel" | "cluster";
  readonly master: Trait[];
  readonly replicas: Trait[][];
  readonly minReplicas: number;
  readonly client: string;
  /** The index of the replica that is promoted, or -1 for a restart of the master. */
  readonly successor: number;
}

function generate(random: SeededRandom): Deployment {
  const draw = (traits, chance): Trait[] => traits.filter(() => random.chance(chance));
  const topology = random.pick(["plain", "sentinel", "cluster"] as const);
  const master = draw(MASTER_TRAITS, 0.07);
  const replicas = Array.from({ length: random.pick([0, 1, 1, 1, 2, 2, 3]) }, () => draw(Object.keys(TRAITS), 0.07));
  const connected = replicas.filter((traits) => !traits.includes("disconnected")).length;
  const minReplicas = random.chance(0.75) ? connected : random.whole(connected + 2);
  const candidates = replicas.filter((traits) => topology !== "sentinel" || !traits.includes("declining"));
  const worst = candidates.find((traits) => traits.some((trait) => HARMFUL.includes(trait))) ?? candidates[0];
  const successor = random.chance(0.8) ? replicas.indexOf(worst) : -1;
  const client = random.pick(["builtin", "ioredis", "redis"]);
  const members = [master, ...replicas];
  const isOrdinary = members.flat().every((trait) => trait === "snapshots" || trait === "unannounced");
  return {
    description: `${topology}, ${client}, minReplicas=${minReplicas}, ${members.map((each) => `[${each.join()}]`).join(" ")}`,
    failure: successor === -1 ? "restart" : "failover",
    isRecommended: isOrdinary && minReplicas === replicas.length,
    setUp: (t) => setUp(t, { topology, master, replicas, minReplicas, client, successor }),
  };
}

async function setUp(t, plan: Plan): Promise<Scene> {
  const { master, replicas, chained } = await startServers(t, plan);
  // A store that is in use has its marker on every server.
  await (
    await connect(plan.topology === "cluster" ? master.url.replace("redis:", "redis+cluster:") : master.url, {
      accept: ["eviction"],
    })
  ).close();
  for (const replica of replicas) await synchronized(replica, master);
  const sentinel = plan.topology === "sentinel" ? await startSentinel(t, master, replicas.length) : undefined;
  const having = (trait: Trait) => replicas.filter((_, n) => plan.replicas[n].includes(trait));
  for (const replica of having("clock ahead")) await replica.setClockOffset(LONGER_THAN_A_LEASE_MS);
  for (const replica of having("disconnected")) await disconnect(replica);
  const connected = replicas.filter((replica) => !having("disconnected").includes(replica));
  await untilInfo(master, `connected_slaves:${connected.length}`);

  const promoted = replicas[plan.successor];
  // Sentinel and Cluster do not know a chained replica.
  const survivor = (plan.topology === "plain" ? chained.get(promoted) : undefined) ?? promoted ?? master;
  const servers = [master, ...replicas, ...chained.values()];
  const scheme = plan.topology === "plain" ? "redis" : `redis+${plan.topology}`;
  const address = sentinel === undefined ? `127.0.0.1:${master.port}` : `127.0.0.1:${sentinel.port}/main`;
  const url = `${scheme}://${REDIS_AUTH}${address}?minReplicas=${plan.minReplicas}&client=${plan.client}&replicaTimeoutMs=3000`;
  const restart = await preparePowerFailure(survivor);
  return {
    mayBecomeUnavailable: true,
    ttlMs: sentinel === undefined ? undefined : SENTINEL_LEASE_MS,
    url: await withTransientLogin(
      servers.filter((each) => !having("other login").includes(each)),
      url,
    ),
    async before() {
      const mayLag = connected.filter((replica) => replica !== survivor).length >= plan.minReplicas;
      if (survivor !== master && mayLag) await disconnect(survivor);
    },
    async fail() {
      await Promise.all(servers.map((each) => each.kill()));
      await restart();
      if (survivor !== master) await promote(survivor, plan, sentinel);
      if (plan.topology === "cluster") await untilServing(survivor);
      await exhaustMemory(survivor);
      // A plain URL would also reach this Cluster of one shard, but its clients have a marker of their own.
      return plan.topology === "cluster" ? survivor.url.replace("redis:", "redis+cluster:") : survivor.url;
    },
  };
}

/** A Cluster has one shard here. */
async function startServers(t, plan: Plan) {
  const isCluster = plan.topology === "cluster";
  const start = (traits: Trait[], more: string[]) => {
    const settings = [...traits.flatMap((trait) => TRAITS[trait]), ...more];
    return server(t, { durable: true, clock: traits.includes("clock ahead"), settings });
  };
  const asNode = (bus: number) => ["cluster-enabled yes", `cluster-port ${bus}`, "cluster-node-timeout 600000"];
  const following = ({ port }: RedisServer) => [`replicaof 127.0.0.1 ${port}`];
  const bus = await freePort();
  const master = await start(plan.master, isCluster ? asNode(bus) : []);
  if (isCluster) {
    await master.command("CLUSTER", "ADDSLOTSRANGE", 0, 16_383);
    await untilServing(master);
  }
  const chained = new Map<RedisServer, RedisServer>();
  const replicas = plan.replicas.map(async (traits) => {
    const replica = await start(traits, isCluster ? asNode(await freePort()) : following(master));
    if (isCluster) {
      await replica.command("CLUSTER", "MEET", "127.0.0.1", master.port, bus);
      await untilAccepted(replica, "CLUSTER", "REPLICATE", await master.command("CLUSTER", "MYID"));
      await untilServing(replica);
    }
    await synchronized(replica, master);
    if (traits.includes("has a replica")) {
      chained.set(replica, await start([], following(replica)));
      await synchronized(chained.get(replica), replica);
    }
    return replica;
  });
  return { master, replicas: await Promise.all(replicas), chained };
}

async function startSentinel(t, master: RedisServer, replicas: number): Promise<RedisServer> {
  const settings = [
    `sentinel monitor main 127.0.0.1 ${master.port} 1`,
    `sentinel auth-pass main ${REDIS_ADMIN_PASSWORD}`,
    "sentinel failover-timeout main 10000",
  ];
  const sentinel = await server(t, { sentinel: true, open: true, settings });
  const known = new RegExp(`runid,\\w{40},.*num-slaves,${replicas},`);
  await eventually("Sentinel knows the group", async () =>
    known.test(await sentinel.command("SENTINEL", "MASTER", "main")),
  );
  return sentinel;
}

async function promote(replica: RedisServer, { topology }: Plan, sentinel: RedisServer | undefined): Promise<void> {
  if (topology === "plain") await replica.promote();
  else if (topology === "cluster") await replica.command("CLUSTER", "FAILOVER", "TAKEOVER");
  else await untilAccepted(sentinel, "SENTINEL", "FAILOVER", "main");
  await untilInfo(replica, "role:master");
}

async function exhaustMemory(redis: RedisServer): Promise<void> {
  const [, limit] = await redis.command("CONFIG", "GET", "maxmemory");
  if (limit === "0") return;
  await redis.command("CONFIG", "SET", "maxmemory", 1);
  await redis.command("CONFIG", "SET", "maxmemory", limit);
}

function untilAccepted(redis: RedisServer, ...command): Promise<void> {
  return eventually(command.join(" "), async () => (await redis.command(...command).catch(() => {})) === "OK");
}

function untilServing(node: RedisServer): Promise<void> {
  return eventually("the node serves", async () => /cluster_state:ok/.test(await node.command("CLUSTER", "INFO")));
}

/** The manual's account with what it adds for the doctor, and Redis's default for the delay that the test servers remove. */
const documented = (rules = "", settings = []) => ({
  durable: true,
  users: { app: `${documentedRules("redis")} +config|get ${rules}` },
  settings: ["repl-diskless-sync-delay 5", "repl-timeout 60", ...settings],
});

/**
 * The master crashes, and restarts once the deployment has promoted its replica. The holder must renew on the new master
 * within the lease that the doctor advises.
 */
async function automaticFailover(
  t,
  url: string,
  masters: readonly RedisServer[],
  replicas: readonly RedisServer[],
): Promise<Scene> {
  await Promise.all(replicas.map((replica, n) => synchronized(replica, masters[n])));
  const { found } = (await diagnose(url)).find(({ subject }) => subject === "round trip");
  const [, estimateMs, ttlMs] = /failover of (\d+) ms.*at least (\d+) ms/.exec(found).map(Number);
  return {
    url,
    ttlMs,
    mayBecomeUnavailable: true,
    async fail(lock) {
      const stored = await Promise.all(masters.map((each) => each.command("KEYS", "holdfast:{name}")));
      const shard = stored.findIndex((keys) => keys.length > 0);
      await masters[shard].kill();
      const crashedAtMs = performance.now();
      await untilInfo(replicas[shard], "role:master");
      await masters[shard].restart();
      await eventually("the holder renews", () =>
        lock.renew().then(
          () => true,
          () => lock.signal.aborted,
        ),
      );
      t.diagnostic(
        `renewed after ${Math.round(performance.now() - crashedAtMs)} ms; the estimate was ${estimateMs} ms`,
      );
      assert.equal(await replicas[shard].command("EXISTS", "holdfast:{name}"), 1);
    },
  };
}

const single = (description: string, options): Deployment => ({
  description,
  failure: "restart",
  async setUp(t) {
    const only = await server(t, options);
    return {
      url: `redis://app:secret@127.0.0.1:${only.port}`,
      mayBecomeUnavailable: true,
      fail: () => only.restart().then(() => exhaustMemory(only)),
    };
  },
});

const recommended: Deployment[] = [
  single("one durable server", documented()),
  single("a server shared with a cache", documented("+persist +zadd +zrem +zscore +zrangebyscore", TRAITS.volatile)),
  {
    description: "three Sentinels and one replica",
    failure: "failover",
    async setUp(t) {
      const group = await startSentinelRedis({
        ...documented(),
        replicas: 1,
        downAfterMs: 5_000,
        failoverTimeoutMs: 10_000,
      });
      t.after(() => group.stop());
      for (const sentinel of group.sentinels)
        await sentinel.command("ACL", "SETUSER", "watcher", ...documentedRules("redis", "watcher").split(" "));
      const query = "minReplicas=1&sentinelUser=watcher&sentinelPassword=secret";
      const url = `redis+sentinel://app:secret@127.0.0.1:${group.sentinels[0].port}/main?${query}`;
      return await automaticFailover(t, url, [group.master], group.replicas);
    },
  },
  {
    description: "a Cluster of three masters with one replica each",
    failure: "failover",
    async setUp(t) {
      const rules = "+restore +asking +cluster|slots +cluster|shards +cluster|info";
      const cluster = await startRedisCluster({ ...documented(rules), replicas: 1, nodeTimeoutMs: 15_000 });
      t.after(() => cluster.stop());
      const url = `redis+cluster://app:secret@127.0.0.1:${cluster.nodes[0].port}?minReplicas=1`;
      return await automaticFailover(t, url, cluster.nodes, cluster.replicas);
    },
  },
];

testGenerated({ name: "Redis", count: 40, concurrency: 5, recommended, generate });
