/** `holdfast doctor` on a Sentinel group and on a Cluster. */
import { test } from "node:test";
import { REDIS_AUTH } from "../../servers/redis.ts";
import { startRedisCluster, startSentinelRedis } from "../../servers/redis-topologies.ts";
import { expectFaults, expectGood } from "./expect.ts";

test("a Sentinel group: good with minReplicas, unsafe without", async (t) => {
  const group = await startSentinelRedis({ durable: true, privileges: "+config|get" });
  t.after(() => group.stop());
  const url = `redis+sentinel://${REDIS_AUTH}127.0.0.1:${group.sentinels[0]?.port}/${group.masterName}`;
  await expectGood(`${url}?minReplicas=1`);
  await expectFaults(url, { replicas: ["unsafe", /failover/] });
});

test("a Cluster: the master with the fault is named", async (t) => {
  const cluster = await startRedisCluster({ durable: true, privileges: "+config|get" });
  t.after(() => cluster.stop());
  const [first, second] = cluster.nodes;
  const url = `redis+cluster://${REDIS_AUTH}127.0.0.1:${first?.port}`;
  await expectGood(url);
  await second?.command("CONFIG", "SET", "appendonly", "no");
  await expectFaults(url, { persistence: ["unsafe", new RegExp(`:${second?.port}: .*append-only file`)] });
});
