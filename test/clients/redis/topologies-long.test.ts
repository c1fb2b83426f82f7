import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { startRedisCluster, startReplicatedRedis, startSentinelRedis } from "../../../servers/redis-topologies.ts";
import type { RedisCluster, ReplicatedRedis } from "../../../servers/redis-topologies.ts";
import { REDIS_AUTH, startRedis } from "../../../servers/redis.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import {
  createScript,
  fromUrl,
  overClient,
  RedisOutcomeUnknownError,
  type RedisClient,
} from "../../../src/clients/redis/index.ts";
import { hashSlot } from "../../../src/clients/redis/topology/slot.ts";
import { LIBRARIES, type UserClient } from "./clients.ts";

const OPTIONS = { clock: systemClock, commandTimeoutMs: 20_000, connectTimeoutMs: 20_000 };
const set = createScript("redis.call('SET', KEYS[1], ARGV[1]) return 'done'");
const ANY_KEY = { privileges: "allkeys allchannels" };
const NAMES = ["a", "b", "c", "d", "e", "f"];

interface Way {
  readonly name: string;
  readonly open: () => Promise<{ redis: RedisClient; readonly close: () => Promise<void> }>;
}

function ways(url: () => string, user: (library: (typeof LIBRARIES)[number]) => Promise<UserClient>): Way[] {
  return [
    ...LIBRARIES.map((library) => ({
      name: `a client of ${library.name}`,
      open: async () => {
        const handed = await user(library);
        const redis = overClient(handed.client, OPTIONS);
        await redis.connect();
        return {
          redis,
          close: async () => {
            await redis.close();
            await handed.close();
          },
        };
      },
    })),
    ...["builtin", "ioredis", "redis"].map((library) => ({
      name: `a URL through ${library}`,
      open: async () => {
        const redis = await fromUrl(`${url()}?client=${library}`, OPTIONS);
        await redis.connect();
        return { redis, close: () => redis.close() };
      },
    })),
  ];
}

describe("a Cluster", () => {
  let cluster: RedisCluster;
  before(async () => void (cluster = await startRedisCluster(ANY_KEY)));
  after(() => cluster.stop());
  const ports = () => cluster.nodes.map(({ port }) => port);

  for (const { name, open } of ways(
    () =>
      `redis+cluster://${REDIS_AUTH}${ports()
        .map((port) => `127.0.0.1:${port}`)
        .join(",")}`,
    (library) => library.cluster(ports()),
  )) {
    test(`${name}: scripts go to the node of their key, messages cross nodes, SCAN sees all`, async () => {
      const { redis, close } = await open();
      try {
        assert.equal(redis.cluster, true);
        for (const each of NAMES) assert.equal(await redis.run(set, [`{${each}}`, `{${each}}:q`], [each]), "done");
        const used = new Set(NAMES.map((each) => Math.floor(hashSlot(each) / 5461)));
        assert.ok(used.size > 1, "the names fall on several nodes");
        const found = new Set<string>();
        for await (const page of redis.scan("{*}")) for (const key of page) found.add(key);
        assert.deepEqual(
          [...found].sort(),
          NAMES.map((each) => `{${each}}`),
        );

        const messages: string[] = [];
        await redis.subscribe("news", { message: (text) => messages.push(text), subscribed: () => {} });
        for (const [n, node] of cluster.nodes.entries()) await node.command("PUBLISH", "news", n);
        await until(async () => messages.length === 3);

        const waited = await redis.runReplicated(set, ["{a}"], ["x"], { replicas: 0, waitMs: 100 });
        assert.equal(waited.reply, "done");
        assert.equal(redis.masters().length, 3);
      } finally {
        await close();
      }
    });
  }
});

test("every client reaches the master through Sentinels and follows a failover", { timeout: 120_000 }, async () => {
  const group = await startSentinelRedis(ANY_KEY);
  const ports = group.sentinels.map(({ port }) => port);
  const hosts = ports.map((port) => `127.0.0.1:${port}`).join(",");
  const all = await Promise.all(
    ways(
      () => `redis+sentinel://${REDIS_AUTH}${hosts}/${group.masterName}`,
      (library) => library.sentinel(ports, group.masterName),
    ).map(async ({ name, open }) => ({ name, ...(await open()), subscribed: 0, messages: 0 })),
  );
  try {
    for (const one of all) {
      assert.equal(await one.redis.run(set, [one.name], ["1"]), "done");
      await one.redis.subscribe("news", { message: () => one.messages++, subscribed: () => one.subscribed++ });
    }
    await group.master.kill();
    const promoted = await group.failOver();
    for (const { name, redis } of all) {
      await until(async () => (await redis.run(set, [name], ["2"])) === "done", name);
      assert.equal(await promoted?.command("GET", name), "2");
    }
    for (const one of all) {
      await until(async () => one.subscribed >= 2, one.name);
      await until(async () => {
        await promoted?.command("PUBLISH", "news", "hello");
        return one.messages > 0;
      });
    }
  } finally {
    await Promise.all(all.map(({ close }) => close()));
    await group.stop();
  }
});

describe("replicas", () => {
  let group: ReplicatedRedis;
  before(async () => void (group = await startReplicatedRedis(2, ANY_KEY)));
  after(() => group.stop());

  for (const { name, open } of ways(
    () => group.master.url,
    (library) => library.single(group.master.url),
  )) {
    test(`${name}: WAIT counts the replicas that have the write, not those that had earlier ones`, async () => {
      const { redis, close } = await open();
      try {
        const wait = { replicas: 2, waitMs: 60_000 };
        const many = await Promise.all(
          Array.from({ length: 50 }, (_, n) => redis.runReplicated(set, [`key${n}`], ["1"], wait)),
        );
        assert.ok(many.every(({ reply, replicas }) => reply === "done" && replicas === 2));
        for (const replica of group.replicas) replica.freeze();
        const lonely = await redis.runReplicated(set, ["key"], ["2"], { replicas: 1, waitMs: 100 });
        assert.equal(lonely.replicas, 0);
        for (const replica of group.replicas) replica.thaw();
        await group.master.command("SCRIPT", "FLUSH");
        const again = await redis.runReplicated(set, ["key"], ["3"], wait);
        assert.deepEqual(again, { reply: "done", replicas: 2 });
      } finally {
        for (const replica of group.replicas) replica.thaw();
        await close();
      }
    });
  }
});

describe("TLS and login", () => {
  for (const library of ["builtin", "ioredis", "redis"]) {
    test(`${library}: a private CA certificate is trusted only if it is configured`, async () => {
      const server = await startRedis({ tls: true, users: { app: "on >s3cret/word ~* &* +@all" } });
      const url = `rediss://app:s3cret%2Fword@127.0.0.1:${server.port}`;
      const open = async (target: string) => fromUrl(`${target}client=${library}`, OPTIONS);
      try {
        const trusting = await open(`${url}?ca=${server.certificate?.authorityFile ?? ""}&`);
        await trusting.connect();
        assert.equal(await trusting.run(set, ["key"], ["1"]), "done");
        await trusting.close();
        const wary = await open(`${url}?`);
        await assert.rejects(wary.connect(), /certificate/);
        await wary.close();
        const wrong = await open(`${url.replace("word", "w0rd")}?ca=${server.certificate?.authorityFile ?? ""}&`);
        await assert.rejects(wrong.connect(), (error: Error) => {
          assert.match(error.message, /WRONGPASS/);
          return !`${error.stack}${JSON.stringify(error)}`.includes("s3cret");
        });
        await wrong.close();
      } finally {
        await server.stop();
      }
    });
  }
});

test("a frozen master of a Sentinel group is abandoned by a URL client", async () => {
  const group = await startSentinelRedis(ANY_KEY);
  const hosts = group.sentinels.map(({ port }) => `127.0.0.1:${port}`).join(",");
  const redis = await fromUrl(`redis+sentinel://${REDIS_AUTH}${hosts}/${group.masterName}`, {
    ...OPTIONS,
    commandTimeoutMs: 500,
    connectTimeoutMs: 6_000,
  });
  try {
    await redis.connect();
    group.master.freeze();
    await assert.rejects(redis.command(["set", "a", "1"]), RedisOutcomeUnknownError);
    await group.failOver();
    await until(async () => (await redis.command(["set", "a", "2"])) === "OK");
    assert.notEqual(await group.masterPort(), group.master.port);
  } finally {
    group.master.thaw();
    await redis.close();
    await group.stop();
  }
});

test("incident 122: the first Sentinel is frozen, and the others are queried", async () => {
  const group = await startSentinelRedis(ANY_KEY);
  const [first] = group.sentinels;
  const hosts = group.sentinels.map(({ port }) => `127.0.0.1:${port}`).join(",");
  first?.freeze();
  try {
    await Promise.all(
      ["builtin", "ioredis", "redis"].map(async (library) => {
        const url = `redis+sentinel://${REDIS_AUTH}${hosts}/${group.masterName}?client=${library}`;
        const redis = await fromUrl(url, { ...OPTIONS, connectTimeoutMs: 9_000 });
        try {
          await redis.connect();
        } finally {
          await redis.close();
        }
      }),
    );
  } finally {
    first?.thaw();
    await group.stop();
  }
});

function until(check, who = "") {
  return eventually(60_000, `${who} ${check}`, () => check().catch(() => false));
}
