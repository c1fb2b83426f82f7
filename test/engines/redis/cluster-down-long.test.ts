/** A Cluster that refuses every command, as it does while a shard has no master. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startRedisCluster } from "../../../servers/redis-topologies.ts";
import { REDIS_AUTH } from "../../../servers/redis.ts";
import { hashSlot } from "../../../src/clients/redis/topology/slot.ts";
import { eventually, locksOn } from "./stage.ts";

test("a request backs off while the Cluster is down", async (t) => {
  const cluster = await startRedisCluster();
  t.after(() => cluster.stop());
  const [node] = cluster.nodes;
  const locks = await locksOn(t, `redis+cluster://${REDIS_AUTH}127.0.0.1:${node.port}`);
  const name = ["a", "b", "c"].find((each) => hashSlot(each) < 5_000);
  await locks.request(name, () => {});

  await node.command("CLUSTER", "DELSLOTS", 0);
  await eventually("the Cluster is down", async () => /state:fail/.test(await node.command("CLUSTER", "INFO")));
  const startedMs = performance.now();
  await assert.rejects(locks.tryAcquire(name), { code: "ENGINE_UNAVAILABLE", message: /CLUSTERDOWN/ });
  const [, refusals] = /CLUSTERDOWN:count=(\d+)/.exec(await node.command("INFO", "errorstats"));
  const seconds = (performance.now() - startedMs) / 1_000;
  assert.ok(seconds > 1.5, "the request did not wait for the Cluster");
  assert.ok(refusals / seconds < 7, `${refusals} commands in ${seconds} s`);
});
