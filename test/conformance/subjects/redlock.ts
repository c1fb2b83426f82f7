/** The redlock engine under test: on three and on five real Redis servers, through both client libraries. */
import type { Clock } from "../../../src/runtime/clock.ts";
import { REDLOCK_TRAITS } from "../../../src/engines/redlock/engine.ts";
import { redlock } from "../../../src/engines/redlock/index.ts";
import { connect, type LeaseOptions, type LockManager } from "../../../src/index.ts";
import type { Subject } from "../../../engine-kit/subject.ts";
import { startFaultProxy, type FaultProxy } from "../../../servers/fault-proxy.ts";
import { freePort } from "../../../servers/free-port.ts";
import { REDIS_AUTH, REDIS_LOGIN, startRedis, type RedisServer } from "../../../servers/redis.ts";
import { ServerProbe } from "../../support/server-probe.ts";

/** A server and the proxy through which all clients reach it. */
interface Node {
  readonly server: RedisServer;
  readonly proxy: FaultProxy;
}

async function startNode(): Promise<Node> {
  const server = await startRedis();
  return { server, proxy: await startFaultProxy(server.port) };
}

/** The long default of `nodeTimeoutMs` here is for overloaded machines; redlock-long.test.ts uses that of the engine. */
export function redlockSubject(
  count: number,
  library: "builtin" | "ioredis" | "redis",
  nodeTimeoutMs = 3_000,
): Subject {
  // The kit requests leases of a day.
  const settings = { nodeTimeoutMs, maxTtlMs: 86_400_000 };
  let nodes: readonly Node[] = [];
  const probe = new ServerProbe("redis");
  const all = <T>(what: (node: Node) => Promise<T> | T): Promise<T[]> =>
    Promise.all(nodes.map(async (node) => await what(node)));
  const urls = (): string[] => nodes.map(({ proxy }) => `redis://${REDIS_AUTH}${proxy.address}?client=${library}`);
  const open = (clock: Clock | undefined, defaults?: LeaseOptions): Promise<LockManager> =>
    connect(redlock({ urls: urls(), ...settings, clock }), defaults);
  return {
    name: `redlock on ${count} servers through ${library}`,
    traits: REDLOCK_TRAITS,
    // The nodes keep a lease longer than its holder relies on it, by the largest undetected clock step.
    roundingMs: 500,
    start: async () => {
      nodes = await Promise.all(Array.from({ length: count }, startNode));
      await (await connect(redlock({ urls: urls(), ...settings, bootstrap: true }))).close();
    },
    probe: () => probe.write(nodes.map(({ server }) => server)),
    stop: async () => {
      await probe.close();
      await all(async ({ server, proxy }) => {
        await proxy.close();
        await server.stop();
      });
    },
    connect: (defaults) => open(undefined, defaults),
    url: () => `redlock:${urls().join(",")}&nodeTimeoutMs=${settings.nodeTimeoutMs}&maxTtlMs=${settings.maxTtlMs}`,
    hooks: {
      connectWithClock: open,
      connectNowhere: async () => {
        const ports = await Promise.all(Array.from({ length: count }, freePort));
        return await connect(`redlock:${ports.map((port) => `redis://127.0.0.1:${port}`).join(",")}`);
      },
      freezeServer: async () => void (await all(({ server }) => server.freeze())),
      thawServer: async () => void (await all(({ server }) => server.thaw())),
      cutConnections: async () => void (await all(({ proxy }) => proxy.reset())),
      // Restarts one node without its data, while the others keep the lock. It is always the same node, because it
      // cannot vote afterwards.
      restartServer: async () => await nodes[0]?.server.restartEmpty(),
      dropWakeups: async () => {
        await all(async ({ server }) => {
          await server.command("ACL", "SETUSER", REDIS_LOGIN.username, "-subscribe");
          await server.command("CLIENT", "KILL", "TYPE", "pubsub");
        });
        return async () =>
          void (await all(({ server }) => server.command("ACL", "SETUSER", REDIS_LOGIN.username, "+subscribe")));
      },
      loseReplies: async () => {
        await all(({ proxy }) => proxy.set({ toClient: "drop" }));
        return async () => {
          await all(({ proxy }) => {
            proxy.set({ toClient: "pass" });
            // Resets the connections, so that a later reply is not mistaken for a lost one.
            proxy.reset();
          });
        };
      },
      countCommands: async () => {
        const counts = await all(async ({ server }) => {
          const stats = String(await server.command("INFO", "commandstats"));
          return [...stats.matchAll(/^cmdstat_(evalsha|eval):calls=(\d+)/gm)].reduce(
            (sum, [, , n]) => sum + Number(n),
            0,
          );
        });
        return Math.max(...counts);
      },
    },
    whyNot: {
      killServer: "a majority that was away has no vote until an operator says so: a test of its own",
      loseSession: "its leases are its own, not a session's",
    },
  };
}

export const subjects: readonly Subject[] = [
  redlockSubject(3, "builtin"),
  redlockSubject(3, "ioredis"),
  redlockSubject(3, "redis"),
  redlockSubject(5, "builtin"),
  redlockSubject(5, "redis"),
];
