/** The Redis engine uses only the settings of the application's Sentinel or Cluster client. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Cluster } from "ioredis";
import { createCluster } from "redis";
import { createCluster as createCluster4 } from "redis4";
import { createCluster as createCluster5 } from "redis5";
import { startRedisCluster, startSentinelRedis } from "../../../servers/redis-topologies.ts";
import { REDIS_LOGIN } from "../../../servers/redis.ts";
import { redis } from "../../../src/engines/redis/index.ts";
import { connect } from "../../../src/index.ts";
import { startRelay } from "../../engines/redis/relay.ts";
import { LIBRARIES, REDIS_4 } from "./clients.ts";
import { assertUnused } from "./unused-client.ts";

const [cluster, group] = await Promise.all([startRedisCluster(), startSentinelRedis({ replicas: 1 })]);
after(() => Promise.all([cluster.stop(), group.stop()]));

const host = "127.0.0.1";
const ports = (servers) => servers.map(({ port }) => port);

for (const library of [...LIBRARIES, REDIS_4]) {
  test(`${library.name}, Cluster: no command arrives on the application's connections`, async (t) => {
    const user = await library.cluster(ports(cluster.nodes));
    t.after(user.close);
    await assertUnused(user.client, cluster.nodes);
  });
}

for (const library of LIBRARIES) {
  test(`${library.name}, Sentinel: no lock command arrives on the application's connection`, async (t) => {
    const user = await library.sentinel(ports(group.sentinels), group.masterName);
    t.after(user.close);
    await assertUnused(user.client, [group.master], "client|info");
  });
}

const seed = { host, port: cluster.nodes[0].port };
const nodeRedis = (create) => async (nodeAddressMap) => {
  const client = create({
    rootNodes: [{ socket: seed }],
    defaults: REDIS_LOGIN,
    nodeAddressMap,
    minimizeConnections: true,
  });
  await client.on("error", () => {}).connect();
  return client;
};
const LAZY_CLUSTERS = {
  ioredis: async (natMap) => new Cluster([seed], { natMap, lazyConnect: true, redisOptions: REDIS_LOGIN }),
  "redis 6": nodeRedis(createCluster),
  "redis 5": nodeRedis(createCluster5),
  "redis 4": nodeRedis(createCluster4),
};

for (const [name, create] of Object.entries(LAZY_CLUSTERS)) {
  test(`${name}: the address map of a lazy Cluster client applies, also after it is closed`, async (t) => {
    // The name "a" belongs to the last node.
    const { port } = cluster.nodes[2];
    const relay = await startRelay(t, port);
    const client = await create({ [`${host}:${port}`]: { host, port: Number(new URL(relay.url).port) } });
    const locks = await connect(redis({ client })).finally(() => client.disconnect());
    t.after(() => locks.close());
    relay.reset();
    await locks.request("a", () => {});
    assert.ok(relay.sent.includes("holdfast:{a}"));
  });
}
