/** Every kind of client stays with its Cluster while nodes join and leave, and while their addresses pass to other servers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Cluster, Redis } from "ioredis";
import { Cluster as Cluster5, Redis as Redis5 } from "ioredis5";
import { createCluster } from "redis";
import { createCluster as createCluster4 } from "redis4";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { serveAllSlots, startClusterNode, startScalingCluster } from "../../../servers/redis-scaling.ts";
import { REDIS_AUTH, REDIS_LOGIN } from "../../../servers/redis.ts";
import { hashSlot } from "../../../src/clients/redis/topology/slot.ts";
import { redis } from "../../../src/engines/redis/index.ts";
import { connect } from "../../../src/index.ts";
import { ioredis, LIBRARIES, REDIS_4 } from "../../clients/redis/clients.ts";
import { aborted, eventually, incident, keysOn, locksOn, locksOver, server, sleep, within } from "./stage.ts";

/** Their slots belong to the first and the last of three masters. */
const [ON_FIRST, ON_LAST] = ["b", "a"];
const LONG = { ttlMs: 3_600_000 };
const DEFAULT_TIMEOUTS = { commandTimeoutMs: 5_000, connectTimeoutMs: 5_000 };
const urlOf = (...ports) => `redis+cluster://${REDIS_AUTH}${ports.map((port) => `127.0.0.1:${port}`).join(",")}`;

async function clusterFor(t, options) {
  const cluster = await startScalingCluster(options);
  t.after(() => cluster.stop());
  return cluster;
}

/** Pairs of a label and a lock manager. */
async function everyClient(t, ports, { libraries = [...LIBRARIES, REDIS_4], options = DEFAULT_TIMEOUTS } = {}) {
  const clients = [];
  for (const client of ["builtin", "ioredis", "redis"])
    clients.push([`client=${client}`, await locksOn(t, `${urlOf(...ports)}?client=${client}`, options)]);
  for (const library of libraries)
    clients.push([library.name, await locksOver(t, await library.cluster(ports), options)]);
  return clients;
}

async function assertOutcomes(clients, name, expected) {
  const attempt = (locks) =>
    locks.tryAcquire(name).then(
      (lock) => (lock ? "granted" : "busy"),
      (error) => error.code ?? error,
    );
  const outcomes = await Promise.all(clients.map(async ([label, locks]) => [label, await attempt(locks)]));
  assert.deepEqual(
    outcomes,
    clients.map(([label]) => [label, expected]),
  );
}

/** Another server with the same login takes the address of a node that has stopped. */
async function takeAddress(t, port, kind) {
  const stranger = kind === "a standalone server" ? await server(t) : (await startClusterNode()).node;
  t.after(() => stranger.stop());
  if (kind !== "a standalone server") await serveAllSlots(stranger);
  const proxy = await startFaultProxy(stranger.port, "127.0.0.1", port);
  t.after(() => proxy.close());
  return stranger;
}

for (const kind of ["a standalone server", "another Cluster"]) {
  test(
    `idle clients ignore ${kind} at the address of a removed node, although it is their first seed`,
    incident(async (t) => {
      const cluster = await clusterFor(t);
      const [first, , last] = cluster.nodes;
      const clients = await everyClient(t, [last.port, first.port]);
      await cluster.remove(last, first);
      await last.kill();
      const stranger = await takeAddress(t, last.port, kind);
      await (await locksOn(t, urlOf(first.port))).acquire(ON_LAST, LONG);
      await assertOutcomes(clients, ON_LAST, "busy");
      assert.equal(await stranger.command("DBSIZE"), 0);
    }),
  );

  test(
    `${kind} at the address of a crashed master grants nothing, although the Cluster still lists that address`,
    incident(async (t) => {
      const cluster = await clusterFor(t);
      const [first, , last] = cluster.nodes;
      const clients = await everyClient(t, [first.port], { options: { commandTimeoutMs: 1_500 } });
      await clients[0][1].acquire(ON_LAST, LONG);
      await last.kill();
      const stranger = await takeAddress(t, last.port, kind);
      await assertOutcomes(clients, ON_LAST, "ENGINE_UNAVAILABLE");
      await assert.rejects(clients[0][1].tryAcquire(ON_LAST), /is not a node of the Cluster/);
      assert.equal(await stranger.command("DBSIZE"), 0);
    }),
  );
}

test(
  "idle clients ignore a removed node that serves another Cluster on the same connections",
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const [first, , last] = cluster.nodes;
    const clients = await everyClient(t, [last.port, first.port]);
    await cluster.remove(last, first);
    await serveAllSlots(last);
    await (await locksOn(t, urlOf(first.port))).acquire(ON_LAST, LONG);
    await sleep(2_000);
    await assertOutcomes(clients, ON_LAST, "busy");
    assert.equal(await last.command("DBSIZE"), 0);
  }),
);

test(
  "clients do not follow their seed to another Cluster while their own is down",
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const [first, ...others] = cluster.nodes;
    const locks = await locksOn(t, urlOf(first.port), { commandTimeoutMs: 1_000 });
    await first.kill();
    const stranger = await takeAddress(t, first.port, "another Cluster");
    for (const node of others) await node.command("CLUSTER", "DELSLOTS", 0);
    await eventually("the Cluster is down", async () => /state:fail/.test(await others[1].command("CLUSTER", "INFO")));
    await sleep(2_000);
    await assert.rejects(locks.tryAcquire(ON_FIRST), { code: "ENGINE_UNAVAILABLE" });
    assert.equal(await stranger.command("DBSIZE"), 0);
  }),
);

test(
  "after every node was replaced, holders keep their locks and hear of an eviction, and idle clients find the Cluster",
  { timeout: 120_000 },
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const name = await startFaultProxy(cluster.nodes[0].port);
    t.after(() => name.close());
    const former = [...cluster.nodes];
    // Version 4 does not reveal its seeds.
    const [idle, holders] = [
      await everyClient(t, [name.port], { libraries: LIBRARIES }),
      await everyClient(t, [name.port]),
    ];
    const held = await Promise.all(holders.map(([label, locks]) => locks.acquire(label, LONG)));
    for (const node of former) await cluster.remove(node, await cluster.add());
    name.moveTo(cluster.nodes[0].port);
    const operator = await locksOn(t, urlOf(name.port));
    await operator.acquire(ON_LAST, LONG);
    await assertOutcomes(idle, ON_LAST, "busy");
    await eventually("no subscription is left on a former node", async () => {
      const channels = await Promise.all(former.map((node) => node.command("PUBSUB", "CHANNELS")));
      return channels.flat().length === 0;
    });
    // The next renewal is twenty minutes away.
    for (const lock of held) {
      assert.ok(lock.isHeld(), lock.name);
      assert.equal(await operator.evict(lock.name, lock.token, { graceMs: 0 }), true);
      await within(lock.name, aborted(lock.signal));
    }
  }),
);

test(
  "with one dead shard, clients connect and use the others, and a listing fails instead of omitting its locks",
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const ports = cluster.nodes.map(({ port }) => port);
    const users = await Promise.all(LIBRARIES.map((library) => library.cluster(ports)));
    t.after(() => Promise.all(users.map((user) => user.close())));
    // ioredis itself never becomes ready if its ready check goes to a frozen node.
    await Promise.all(users.map((user) => user.ping()));
    const formatSlot = hashSlot("holdfast:format");
    const owned = await Promise.all(cluster.nodes.map((node) => cluster.slotsOf(node)));
    const dead = owned.findIndex((slots) => slots.includes(formatSlot));
    const name = dead === 0 ? ON_LAST : ON_FIRST;
    const seeds = [ports[dead], ...ports];
    for (const fault of ["freeze", "kill"]) {
      await cluster.nodes[dead][fault]();
      const overUsers = users.map((user) => locksOver(t, { ...user, close() {} }, DEFAULT_TIMEOUTS));
      const overUrls = ["builtin", "ioredis", "redis"].map((client) =>
        locksOn(t, `${urlOf(...seeds)}?client=${client}`, DEFAULT_TIMEOUTS),
      );
      const managers = await Promise.all([...overUsers, ...overUrls]);
      await within("the locks", Promise.all(managers.map((locks) => locks.request(name, () => {}))));
      if (fault === "kill") await assert.rejects(managers.at(-1).query(), { code: "ENGINE_UNAVAILABLE" });
    }
  }),
);

test(
  "an ioredis Cluster whose login is rejected fails with ConfigError",
  incident(async (t) => {
    const [{ port }] = (await clusterFor(t)).nodes;
    for (const Client of [Cluster, Cluster5]) {
      for (const lazyConnect of [false, true]) {
        for (const [redisOptions, message] of [
          [{ ...REDIS_LOGIN, password: "wrong" }, /rejected the user name or password/],
          [{}, /requires a password/],
        ]) {
          const client = new Client([{ host: "127.0.0.1", port }], { lazyConnect, redisOptions }).on("error", () => {});
          t.after(() => client.disconnect());
          await assert.rejects(connect(redis({ client })), { code: "CONFIG", message });
        }
      }
    }
  }),
);

test(
  "a node-redis Cluster that has not read its slots is reported as such",
  incident(async (t) => {
    const { nodes } = await clusterFor(t);
    const client = createCluster({ rootNodes: [{ url: nodes[0].bareUrl }], defaults: REDIS_LOGIN });
    nodes[0].freeze();
    const connecting = client.on("error", () => {}).connect();
    try {
      await assert.rejects(connect(redis({ client })), { code: "ENGINE_UNAVAILABLE", message: /knows no master yet/ });
    } finally {
      nodes[0].thaw();
      await connecting;
      client.destroy();
    }
  }),
);

test(
  "an ioredis Cluster that is still connecting can be used although one shard is frozen",
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const ports = cluster.nodes.map(({ port }) => port);
    cluster.nodes[2].freeze();
    const options = { enableReadyCheck: false };
    const libraries = [ioredis("6", Redis, Cluster, options), ioredis("5", Redis5, Cluster5, options)];
    // The driver sends a command without a key to a random node.
    const attempts = libraries.flatMap((library) =>
      Array.from({ length: 8 }, async () => {
        const user = await library.cluster(ports);
        assert.notEqual(user.client.status, "ready");
        return await (await locksOver(t, user, DEFAULT_TIMEOUTS)).request(ON_FIRST, () => "granted");
      }),
    );
    const outcomes = await Promise.all(attempts.map((attempt) => attempt.catch((error) => error.message)));
    assert.deepEqual(outcomes, Array(16).fill("granted"));
  }),
);

test(
  "a new master is reached through the address map and with the key prefix of the user's client",
  incident(async (t) => {
    const cluster = await clusterFor(t);
    const [first] = cluster.nodes;
    const host = "127.0.0.1";
    const added = await cluster.add();
    const map = {};
    for (const node of cluster.nodes) {
      const unreachable = await startFaultProxy(node.port);
      t.after(() => unreachable.close());
      unreachable.set({ refuse: true });
      await node.command("CONFIG", "SET", "cluster-announce-port", unreachable.port);
      map[unreachable.address] = { host, port: node.port };
    }
    await eventually("the announced ports are known", async () => {
      const lists = await Promise.all(cluster.nodes.map((node) => node.command("CLUSTER", "NODES")));
      return lists.every((list) => Object.keys(map).every((address) => list.includes(`${address}@`)));
    });
    const options = { rootNodes: [{ url: first.bareUrl }], nodeAddressMap: map, defaults: REDIS_LOGIN };
    const clients = [];
    const prefixed = new Cluster([`${host}:${first.port}`], {
      natMap: map,
      keyPrefix: "holdfast-app:",
      redisOptions: REDIS_LOGIN,
    });
    for (const client of [prefixed, createCluster(options), createCluster4(options)]) {
      client.on("error", () => {});
      if (client !== prefixed) await client.connect();
      clients.push(
        await locksOver(t, { client, close: async () => (client.destroy ? client.destroy() : client.disconnect()) }),
      );
    }
    await clients[0].acquire(ON_FIRST, LONG);
    await cluster.move([hashSlot(ON_FIRST)], first, added);
    await sleep(2_000);
    assert.equal(await clients[0].tryAcquire(ON_FIRST), null);
    for (const locks of clients.slice(1)) await locks.acquire(ON_FIRST, { mode: "shared" });
    assert.deepEqual((await keysOn([added])).map(String).sort(), ["holdfast-app:holdfast:{b}", "holdfast:{b}"]);
  }),
);
