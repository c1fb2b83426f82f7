/** One durable Redis server. Some seeds delete its data or restore a backup, and others move its clock. */
import { setTimeout as sleep } from "node:timers/promises";
import { startFaultProxy } from "../../../../servers/fault-proxy.ts";
import { startReplicatedRedis } from "../../../../servers/redis-topologies.ts";
import { REDIS_AUTH, REDIS_LOGIN, startRedis, type RedisServer } from "../../../../servers/redis.ts";
import {
  DEFAULT_TTL_MS,
  engineFor,
  type Deployment,
  type EngineSpec,
  type FaultKind,
  type Procedure,
  type Scenario,
} from "../deployment.ts";
import { LIMITS } from "../limits.ts";
import { probeTargets } from "../probe/target.ts";
import type { SeededRandom } from "../random.ts";
import { deadSubscribers, lateDelivery, networkConditions, networkFaults } from "../network.ts";
import { backupAndRestore, loginProcedures, refusalMs, restart, type Login } from "../procedures.ts";
import { clockJumps, frozen, restarted, until } from "../server-faults.ts";
import { redisSettings, unusual } from "./redis-settings.ts";

/** Shorter than a lease, so that lost replies are noticed in time. */
export const COMMAND_TIMEOUT_MS = 900;
/** How long clients may need to subscribe again after the previous fault. */
const RESUBSCRIBE_MS = 2_000;

export async function redisDeployment(random: SeededRandom, scenario: Scenario): Promise<Deployment> {
  if (scenario === "maintenance") return await primaryAndReplica(random);
  const settings = redisSettings(random);
  const server = await startRedis({ durable: true, clock: true, settings });
  const proxy = await startFaultProxy(server.port);
  const options = {
    url: `redis://${REDIS_AUTH}${proxy.address}`,
    commandTimeoutMs: COMMAND_TIMEOUT_MS,
    connectTimeoutMs: 1_000,
  };
  const spec: EngineSpec = { kind: "redis", options };
  // Never both in one run: tokens may repeat if a server loses a name and its clock also goes back.
  const forgets = random.chance(0.5);
  const breaking: FaultKind[] = forgets
    ? [
        { name: "servers restarted empty", closes: "restart", losesData: true, run: () => server.restartEmpty() },
        {
          name: "flushes",
          closes: "flush",
          losesData: true,
          async run() {
            await sleep(RESUBSCRIBE_MS);
            await server.command("FLUSHALL");
          },
        },
        {
          name: "flushes without subscriptions",
          closes: "flush",
          limit: LIMITS.unsubscribedHolder,
          async run() {
            await Promise.all([server.command("CLIENT", "KILL", "TYPE", "pubsub"), server.command("FLUSHALL")]);
          },
        },
        {
          name: "servers restarted with an older backup",
          closes: "restart",
          losesData: true,
          async run(forMs) {
            const restore = await server.backup();
            await sleep(forMs);
            await restore();
          },
        },
      ]
    : [clockJumps("clock jumps", 2_500, () => server)];
  return {
    engine: "redis",
    what: `one server, appendfsync always${forgets ? "; forgets now and then" : "; its clock jumps"}${unusual(settings)}`,
    traits: engineFor(spec).traits,
    spec,
    ttlMs: 1_500,
    roundingMs: forgets ? 0 : 2_500,
    faults: [
      frozen("servers frozen", () => server),
      { ...restarted("servers killed and restarted", () => server), closes: "restart" },
      ...breaking,
      { name: "memory full", run: (forMs) => whileFull([server], () => sleep(forMs)) },
      {
        name: "writes refused",
        async run(forMs) {
          await server.command("CONFIG", "SET", "min-replicas-to-write", 1);
          await sleep(forMs);
          await server.command("CONFIG", "SET", "min-replicas-to-write", 0);
        },
      },
      { name: "scripts flushed", impact: "none", run: async () => void (await server.command("SCRIPT", "FLUSH")) },
      {
        name: "wake-up connections killed",
        impact: "delay",
        run: async () => void (await server.command("CLIENT", "KILL", "TYPE", "pubsub")),
      },
      ...networkFaults([proxy]),
    ],
    procedures: [],
    servers: () => probeTargets("redis", [server]),
    serving: () => until("Redis serves", async () => (await server.command("PING")) === "PONG"),
    leftovers: () => immortalKeys([server]),
    remains: () => connectionsTo([server]),
    stop: async () => {
      await proxy.close();
      await server.stop();
    },
  };
}

/** A primary and a replica behind one address, as with a DNS name: a switchover moves only new connections. */
async function primaryAndReplica(random: SeededRandom): Promise<Deployment> {
  const settings = redisSettings(random);
  const group = await startReplicatedRedis(1, { durable: true, settings });
  const servers = [group.master, ...group.replicas];
  let [primary, replica] = servers as [RedisServer, RedisServer];
  const proxy = await startFaultProxy(primary.port);
  const url = `redis://${REDIS_AUTH}${proxy.address}`;
  const spec: EngineSpec = { kind: "redis", options: { url } };
  const serving = (): Promise<void> => replicating(async () => primary, 1);
  const switchover: Procedure = {
    name: "read-only switchovers",
    async run(stage) {
      await serving();
      await stage.closing("failover", async () => {
        await primary.command("FAILOVER");
        [primary, replica] = [replica, primary];
        await serving();
        await sleep(refusalMs(stage.random));
        proxy.moveTo(primary.port);
      });
    },
  };
  const restartPrimary = async (): Promise<void> => {
    await primary.restart();
    await primary.promote(); // Its configuration file may still name the other server.
  };
  return {
    engine: "redis",
    what: `a primary and a replica behind one address${unusual(settings)}`,
    traits: engineFor(spec).traits,
    spec,
    compat: { urls: [url] },
    ttlMs: DEFAULT_TTL_MS,
    roundingMs: 0,
    faults: [],
    procedures: [
      switchover,
      restart(() => ({ restart: restartPrimary }), { closes: true }),
      ...redisLoginProcedures(servers),
      backupAndRestore(
        async () => {
          const restore = await primary.backup();
          return async () => {
            await restore();
            await primary.promote();
          };
        },
        { closes: true },
      ),
      deadSubscribers([proxy]),
      lateDelivery([proxy], 7_000),
    ],
    conditions: networkConditions([proxy]),
    servers: () => probeTargets("redis", servers),
    serving,
    leftovers: () => immortalKeys([primary]),
    remains: () => connectionsTo(servers),
    stop: async () => {
      await proxy.close();
      await group.stop();
    },
  };
}

/** One user with two passwords. Redis does not record which one a connection has used. */
export function redisLoginProcedures(servers: readonly RedisServer[], impact?: Procedure["impact"]): Procedure[] {
  const { username } = REDIS_LOGIN;
  const onAll = (...command: string[]) => Promise.all(servers.map((server) => server.command(...command)));
  const login = (password: string): Login => ({
    text: `${username}:${password}@`,
    setAccepted: (isAccepted) => onAll("ACL", "SETUSER", username, `${isAccepted ? ">" : "<"}${password}`),
    disconnect: () => onAll("CLIENT", "KILL", "USER", username),
  });
  return loginProcedures(login(REDIS_LOGIN.password), login("rotated"), impact);
}

/** Resolves when the server that `primary` returns is a primary with `count` replicas online. */
export function replicating(primary: () => Promise<RedisServer>, count: number): Promise<void> {
  return until("the replicas follow the primary", async () => {
    const info = String(await (await primary()).command("INFO", "replication"));
    return info.includes("role:master") && info.split("state=online").length - 1 === count;
  });
}

/** Keys that never expire, apart from the recovery markers. A Cluster has some for each node that has been a master. */
export async function immortalKeys(servers: readonly RedisServer[]): Promise<string[]> {
  const found: string[] = [];
  for (const server of servers) {
    for (const key of (await server.command("KEYS", "*")) as string[]) {
      if (/^holdfast:recovery-marker(:[0-9a-f]{40}(:\{\d+\})?)?$/.test(key)) continue;
      if (Number(await server.command("PTTL", key)) === -1) found.push(`the key ${key}, which never ends`);
    }
  }
  return found;
}

/** A node keeps the connection that MIGRATE opened until it has been idle for ten seconds. Its peer lists it as a client. */
export async function migrationsDisconnected(servers: readonly RedisServer[]): Promise<void> {
  for (const server of servers) {
    await until(`the node on port ${server.port} closes the connections of MIGRATE`, async () =>
      /^migrate_cached_sockets:0\b/m.test(String(await server.command("INFO", "stats"))),
    );
  }
}

/** Connections of clients, after all have closed. */
export async function connectionsTo(servers: readonly RedisServer[]): Promise<string[]> {
  const found: string[] = [];
  for (const server of servers) {
    for (const type of ["normal", "pubsub"]) {
      const lines = String(await server.command("CLIENT", "LIST", "TYPE", type))
        .trim()
        .split("\n");
      const own = Number(await server.command("CLIENT", "ID"));
      for (const line of lines) if (line !== "" && !line.startsWith(`id=${own} `)) found.push(`a connection: ${line}`);
    }
  }
  return found;
}

/** Keeps the servers above their memory limit until `wait` resolves. */
export async function whileFull(servers: readonly RedisServer[], wait: () => Promise<unknown>): Promise<void> {
  await Promise.all(servers.map((server) => server.command("CONFIG", "SET", "maxmemory", 1)));
  await wait();
  await Promise.all(servers.map((server) => server.command("CONFIG", "SET", "maxmemory", 0)));
}
