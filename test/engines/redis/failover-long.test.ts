/** Sentinel and Cluster deployments that lose a node. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startRedisCluster, startSentinelRedis } from "../../../servers/redis-topologies.ts";
import { REDIS_AUTH } from "../../../servers/redis.ts";
import { eventually, incident, locksOn, requestFor, storeOn, within } from "./stage.ts";

/** Their slots belong to the first and the last of three masters. */
const [ON_FIRST, ON_LAST] = ["b", "a"];
const renews = (lock) =>
  lock.renew().then(
    () => true,
    () => false,
  );

for (const fault of ["kill", "freeze"]) {
  test(
    `Cluster: locks survive the failover of the only node in the URL (${fault})`,
    incident(async (t) => {
      const cluster = await startRedisCluster({ replicas: 1, nodeTimeoutMs: 3_000 });
      t.after(() => cluster.stop());
      const [first] = cluster.nodes;
      await eventually("the replica is known", async () => {
        await first.command("SET", `{${ON_FIRST}}`, "advances the replication offset");
        return (await first.command("CLUSTER", "SLOTS"))[0].length === 4;
      });
      const held = [];
      for (const query of ["client=ioredis", "client=redis"]) {
        const locks = await locksOn(t, `redis+cluster://${REDIS_AUTH}127.0.0.1:${first.port}?${query}`, {
          connectTimeoutMs: 5_000,
        });
        held.push(await locks.acquire(ON_FIRST, { mode: "shared", ttlMs: 600_000 }));
      }
      await first.command("SET", `{${ON_FIRST}}`, "after the grants");
      await first.command("WAIT", 1, 0);
      await first[fault]();
      for (const lock of held)
        await within(
          "a renewal",
          eventually("renewed", () => renews(lock)),
        );
    }),
  );
}

test("Cluster: a frozen node does not hold up the renewals on the others", async (t) => {
  const cluster = await startRedisCluster();
  t.after(() => cluster.stop());
  const store = await storeOn(t, `redis+cluster://${REDIS_AUTH}127.0.0.1:${cluster.nodes[0].port}`);
  const requests = [ON_FIRST, ON_LAST].map((name) => requestFor(name, name, { pendingTtlMs: 3_000 }));
  await Promise.all(requests.map((request) => store.request(request)));
  cluster.nodes[0].freeze();
  assert.deepEqual(
    (await within("the renewal", store.renew(requests))).map(({ state }) => state),
    ["busy", "held"],
  );
});

test(
  "Sentinel: a password is sent, a wrong name is refused, and other Sentinels replace the one in the URL",
  incident(async (t) => {
    const group = await startSentinelRedis({ sentinelPassword: "watcher" });
    t.after(() => group.stop());
    const base = `redis+sentinel://${REDIS_AUTH}127.0.0.1:${group.sentinels[0].port}`;
    await assert.rejects(locksOn(t, `${base}/main`), { code: "CONFIG" });
    await assert.rejects(locksOn(t, `${base}/other?sentinelPassword=watcher`), { code: "CONFIG", message: /"other"/ });
    const lock = await (await locksOn(t, `${base}/main?sentinelPassword=watcher`)).acquire("name");
    await group.sentinels[0].kill();
    await group.master.command("CLIENT", "KILL", "USER", "holdfast");
    await lock.renew();
  }),
);
