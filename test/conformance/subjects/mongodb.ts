/** The mongodb engine under test, on a standalone server and on a replica set. */
import type { Subject } from "../../../engine-kit/subject.ts";
import { freePort } from "../../../servers/free-port.ts";
import { mongodbUrl, startMongodb, startMongodbProxies, startMongodbReplicaSet } from "../../../servers/mongodb.ts";
import { mongodb } from "../../../src/engines/mongodb/index.ts";
import { connect } from "../../../src/index.ts";
import { ServerProbe } from "../../support/server-probe.ts";

function mongodbSubject(isReplicated: boolean): Subject {
  let set;
  let servers = [];
  let proxies = [];
  const probe = new ServerProbe("mongodb");
  const distant = [];
  const primary = async () => (isReplicated ? await set.primary() : servers[0]);
  const open = (clock, defaults) => connect(mongodb({ url: mongodbUrl(proxies), clock }), defaults);
  const restart = async () => {
    await Promise.all(servers.map((server) => server.restart()));
    await primary();
  };
  const failInserts = async (mode) => {
    const data = { failCommands: ["insert"], errorCode: 8 };
    await (await primary()).command({ configureFailPoint: "failCommand", mode, data }, "admin");
  };
  return {
    name: isReplicated ? "mongodb on a replica set" : "mongodb on a standalone server",
    traits: {
      engine: "mongodb",
      fair: true,
      shared: true,
      limits: true,
      weights: true,
      steal: true,
      minHold: true,
      handOver: true,
      lease: "lease",
      wakeups: "push",
      scope: "network",
      survivesRestart: true,
      survivesFailover: isReplicated,
      survivesClockJump: false,
    },
    async start() {
      set = isReplicated ? await startMongodbReplicaSet({ electionTimeoutMs: 4_000 }) : undefined;
      servers = set?.members ?? [await startMongodb()];
      proxies = await startMongodbProxies(servers);
    },
    probe: () => probe.write(servers),
    async stop() {
      await probe.close();
      await Promise.all([...proxies, ...distant].map((proxy) => proxy.close()));
      await Promise.all(servers.map((server) => server.stop()));
    },
    connect: (defaults) => open(undefined, defaults),
    url: () => mongodbUrl(servers),
    async connectWithLatency(roundTripMs, defaults) {
      const slow = await startMongodbProxies(servers);
      for (const proxy of slow) proxy.set({ delayMs: roundTripMs / 2 });
      distant.push(...slow);
      return await connect(mongodbUrl(slow), defaults);
    },
    hooks: {
      connectWithClock: open,
      connectNowhere: async () => await connect(mongodbUrl([{ port: await freePort() }])),
      freezeServer: async () => servers.forEach((server) => server.freeze()),
      thawServer: async () => servers.forEach((server) => server.thaw()),
      cutConnections: async () => proxies.forEach((proxy) => proxy.reset()),
      restartServer: restart,
      async killServer() {
        await Promise.all(servers.map((server) => server.kill()));
        return restart;
      },
      async dropWakeups() {
        await failInserts("alwaysOn");
        return () => failInserts("off");
      },
      async loseReplies() {
        for (const proxy of proxies) proxy.set({ toClient: "drop" });
        return async () => proxies.forEach((proxy) => proxy.set({ toClient: "pass" }));
      },
      async countCommands() {
        const { commands } = (await (await primary()).command({ serverStatus: 1 })).metrics;
        // Members replicate with getMore.
        const names = ["findAndModify", "find", "insert", ...(isReplicated ? [] : ["getMore"])];
        return names.reduce((sum, name) => sum + (commands[name]?.total ?? 0), 0);
      },
    },
    ttlMs: 2_000,
    durableReleases: true,
    whyNot: { loseSession: "its leases are its own, not a session's" },
  };
}

export const STANDALONE: Subject = mongodbSubject(false);
export const REPLICA_SET: Subject = mongodbSubject(true);
export const subjects: readonly Subject[] = [STANDALONE, REPLICA_SET];
