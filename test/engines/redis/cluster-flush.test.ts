/** A flush of a Cluster master pauses its grants at once, and nothing that resembles a flush does. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Cluster } from "ioredis";
import { REDIS_AUTH } from "../../../servers/redis.ts";
import { redis } from "../../../src/engines/redis/index.ts";
import { connect, diagnose } from "../../../src/index.ts";
import { assertOpen, assertPaused } from "./recovery-stage.ts";
import { eventually, incident, locksOn, oneNodeCluster, sleep } from "./stage.ts";

function clusterTest(name, body) {
  const run = async (t) => {
    const node = await oneNodeCluster(t);
    const url = `redis+cluster://${REDIS_AUTH}127.0.0.1:${node.port}`;
    await body({ node, url, join: (options, defaults) => locksOn(t, url, options, defaults) });
  };
  test(name, incident(run));
}

const SHORT = [{ recoveryMs: 500 }, { ttlMs: 500 }];

describe("a Cluster", { concurrency: 3 }, () => {
  clusterTest("pauses clients whose last check was a moment before the flush", async ({ node, join }) => {
    const [holder, first, second] = [await join(), await join(), await join({ prefix: "holdfast:{pinned}:" })];
    await holder.acquire("a");
    await Promise.all([assertOpen(first), assertOpen(second)]);
    await node.command("FLUSHALL");
    // The holder's request finds a marker, which the first client has created again.
    await Promise.all([assertPaused(first, "a", "flush"), assertPaused(second, "a", "flush")]);
    await assertPaused(holder, "b", "flush");
  });

  clusterTest("pauses a client with a driver's keyPrefix", async ({ node }) => {
    const { username, password } = new URL(node.url);
    const options = { keyPrefix: "holdfast:", lazyConnect: true, redisOptions: { username, password } };
    const client = new Cluster([{ host: "127.0.0.1", port: node.port }], options);
    const locks = await connect(redis({ client }));
    try {
      await assertOpen(locks);
      await assertOpen(locks);
      await node.command("FLUSHDB");
      await assertPaused(locks, "a", "flush");
    } finally {
      await locks.close();
      client.disconnect();
    }
  });

  clusterTest("pauses a new client, as doctor reports, and then grants", async ({ node, url, join }) => {
    await (await join()).acquire("a");
    await node.command("FLUSHDB");
    assert.match((await diagnose(url)).find(({ pending }) => pending).found, /in a flush/);
    assert.ok((await assertPaused(await join(), "a", "flush")) > 20_000);
    await assertOpen(await join(...SHORT), "a");
  });

  clusterTest("pauses although the statistics were reset after the flush", async ({ node, join }) => {
    const locks = await join();
    await node.command("FLUSHALL");
    await node.command("CONFIG", "RESETSTAT");
    await assertPaused(locks, "a", "flush");
    await assertPaused(await join(), "a", "flush");
  });

  clusterTest("pauses a new client after such a reset if a holder has noticed the flush", async ({ node, join }) => {
    const lock = await (await join()).acquire("a");
    await node.command("FLUSHALL");
    await node.command("CONFIG", "RESETSTAT");
    // An earlier check would still count.
    await sleep(1_100);
    await assert.rejects(lock.renew(), { code: "LOCK_LOST" });
    await eventually("it records the flush", async () => (await node.command("KEYS", "*marker*")).length === 2);
    await assertPaused(await join(), "a", "flush");
  });

  clusterTest("does not pause for a reset of the statistics or a failed flush", async ({ node, join }) => {
    await assert.rejects(node.command("FLUSHALL", "NOW"), /syntax/);
    const locks = await join();
    await assertOpen(locks);
    await node.command("FLUSHALL");
    const short = await join(...SHORT);
    await assertOpen(short);
    const loss = async () => (await node.command("GET", (await node.command("KEYS", "*marker*{*"))[0])).split(" ")[3];
    const recorded = await loss();
    for (const command of [
      ["FLUSHALL", "NOW"],
      ["CONFIG", "RESETSTAT"],
    ]) {
      await node.command(...command).catch(() => {});
      await assertOpen(await join(...SHORT));
      await assertOpen(short);
      assert.equal(await loss(), recorded);
    }
  });

  clusterTest("does not pause if only the routed marker is lost, and writes it again", async ({ node, join }) => {
    await join();
    const key = `holdfast:recovery-marker:${await node.command("CLUSTER", "MYID")}`;
    assert.equal(await node.command("DEL", key), 1);
    await assertOpen(await join());
    assert.equal(await node.command("EXISTS", key), 1);
  });
});
