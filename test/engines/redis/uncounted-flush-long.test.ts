/**
 * A flush that the server does not count, and other objects that it frees in the background. Only Redis 7.4 and later
 * differ from the other flush tests here, so the release check runs this file with `HOLDFAST_TEST_REDIS=newest`.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { PREVIOUS_RELEASE } from "../../../scripts/releases.ts";
import { moveSlot } from "../../../servers/redis-slots.ts";
import { startRedisCluster } from "../../../servers/redis-topologies.ts";
import { REDIS_ADMIN_PASSWORD, REDIS_AUTH } from "../../../servers/redis.ts";
import { hashSlot } from "../../../src/clients/redis/topology/slot.ts";
import { diagnose } from "../../../src/index.ts";
import { releaseModule } from "../../upgrade/release-module.ts";
import { FILLABLE, fillCache, flushAndDisconnect } from "./large-flush.ts";
import { assertPaused } from "./recovery-stage.ts";
import { incident, locksOn, NO_PAUSE, server, sleep } from "./stage.ts";

/** Its slot belongs to the first master. */
const NAME = "b";
const LONG_LEASE = { ttlMs: 600_000 };
/** A check of the markers counts for a second. */
const untilNextCheck = () => sleep(1_100);

function clusterTest(name, body) {
  const run = async (t) => {
    const cluster = await startRedisCluster({ backdated: true, settings: FILLABLE });
    t.after(() => cluster.stop());
    const { nodes } = cluster;
    const url = `redis+cluster://${REDIS_AUTH}127.0.0.1:${nodes[0].port}`;
    const locks = await locksOn(t, url);
    const [marker] = await nodes[0].command("KEYS", "*recovery-marker*{*");
    await body(t, { nodes, master: nodes[0], url, locks, marker });
  };
  test(name, incident(run));
}

/** The server frees a value in the background if it has more than 64 elements. */
async function unlinkLargeValue(master) {
  const key = `{${NAME}}set`;
  await master.command("SADD", key, ...Array.from({ length: 1_000 }, (_, n) => `member ${n}`));
  await master.command("UNLINK", key);
}

async function assertGrants(locks) {
  await untilNextCheck();
  await (await locks.tryAcquire(NAME, { storeWaitMs: 1_500 })).release();
}

describe("a Cluster", { concurrency: 2 }, () => {
  clusterTest(
    "does not pause for UNLINK, or for resharding after it",
    async (t, { nodes, master, url, locks, marker }) => {
      await unlinkLargeValue(master);
      await assertGrants(await locksOn(t, url));
      await unlinkLargeValue(master);
      await assertGrants(locks);
      await moveSlot(nodes, hashSlot(marker), master, nodes[1]);
      // The first attempt may still have the old slot map.
      await assertGrants(locks);
      await assertGrants(locks);
      await assertGrants(await locksOn(t, url));
    },
  );

  clusterTest(
    "pauses for a flush that the marker outlasts on another node",
    async (t, { nodes, master, locks, marker }) => {
      const [slot, target] = [hashSlot(marker), nodes[1]];
      await target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", await master.command("CLUSTER", "MYID"));
      await master.command("CLUSTER", "SETSLOT", slot, "MIGRATING", await target.command("CLUSTER", "MYID"));
      await master.command("MIGRATE", "127.0.0.1", target.port, marker, 0, 5_000, "AUTH", REDIS_ADMIN_PASSWORD);
      await assertGrants(locks);
      await fillCache(master, NAME);
      await flushAndDisconnect(t, master);
      await assertPaused(locks, NAME, "flush");
    },
  );

  clusterTest(`shares the markers that count freed objects with ${PREVIOUS_RELEASE}`, async (t, { master, url }) => {
    const { connect } = await import(await releaseModule(PREVIOUS_RELEASE, { isBuilt: false }));
    await unlinkLargeValue(master);
    await assertGrants(await locksOn(t, url));
    const previous = await connect(url);
    t.after(() => previous.close());
    await assertGrants(previous);
    await assertGrants(await locksOn(t, url));

    await fillCache(master, NAME);
    await flushAndDisconnect(t, master);
    await assertPaused(await locksOn(t, url), NAME, "flush");
    await untilNextCheck();
    await assertPaused(previous, NAME, "flush");
  });

  clusterTest("has a pause that doctor reports", async (t, { master, url }) => {
    await fillCache(master, NAME);
    await flushAndDisconnect(t, master);
    assert.match((await diagnose(url)).find(({ pending }) => pending).found, /in a flush/);
  });
});

test(
  "one server pauses a new client that may not call the roll",
  incident(async (t) => {
    const redis = await server(t, { settings: FILLABLE, privileges: "resetchannels" });
    // A client that knew the marker would record the flush itself.
    await (await locksOn(t, redis, NO_PAUSE)).acquire(NAME, LONG_LEASE);
    await fillCache(redis, NAME);
    await flushAndDisconnect(t, redis);
    await assertPaused(await locksOn(t, redis), NAME, "flush");
  }),
);
