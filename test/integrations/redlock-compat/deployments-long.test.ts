/** Both interfaces on every deployment that redlock's README describes, beside processes that still run redlock. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import Original from "redlock5";
import { startRedisCluster, startSentinelRedis } from "../../../servers/redis-topologies.ts";
import { startRedis } from "../../../servers/redis.ts";
import { Redlock } from "../../../src/integrations/redlock-compat/index.ts";
import Redlock4 from "../../../src/integrations/redlock-compat/v4.ts";
import { LIBRARIES } from "../../clients/redis/clients.ts";

const LONG = 50_000;
const ONCE = { retryCount: 0 };
const OPTIONS = { privileges: "allkeys +@all" };
const [IOREDIS, , NODE_REDIS] = LIBRARIES;

const three = (start) => Promise.all([start(), start(), start()]);
const servers = await three(() => startRedis(OPTIONS));
const clusters = await three(() => startRedisCluster(OPTIONS));
const groups = await three(() => startSentinelRedis({ ...OPTIONS, replicas: 1 }));
after(() => Promise.all([...servers, ...clusters, ...groups].map((each) => each.stop())));

const portsOf = (list) => list.map(({ port }) => port);
/** The arguments of a library's function of that name, for the nth member of a deployment. */
const ARGUMENTS = {
  single: (n) => [servers[n].url],
  cluster: (n) => [portsOf(clusters[n].nodes)],
  sentinel: (n) => [portsOf(groups[n].sentinels), "main"],
};
const DEPLOYMENTS = [
  ...Object.keys(ARGUMENTS).flatMap((kind) => [[kind], [kind, kind], [kind, kind, kind]]),
  ["single", "single", "cluster"],
  ["cluster", "single", "cluster"],
  ["single", "cluster", "sentinel"],
];

async function open(t, library, kinds) {
  const users = await Promise.all(kinds.map((kind, n) => library[kind](...ARGUMENTS[kind](n))));
  t.after(() => Promise.all(users.map((user) => user.close())));
  await Promise.all(users.map((user) => user.ping()));
  return users.map(({ client }) => client);
}

const CLIENTS = {
  ioredis: (t, kinds) => open(t, IOREDIS, kinds),
  "node-redis": (t, kinds) => open(t, NODE_REDIS, kinds),
  wrappers: async (t, kinds) => (await open(t, IOREDIS, kinds)).map((each) => ({ eval: each.eval.bind(each) })),
};

for (const kinds of DEPLOYMENTS) {
  for (const [driver, openClients] of Object.entries(CLIENTS)) {
    test(`${kinds.join(", ")} through ${driver}`, async (t) => {
      const original = new Original(await open(t, IOREDIS, kinds), ONCE);
      const clients = [await openClients(t, kinds), await openClients(t, kinds)];
      for (const [version, Api] of Object.entries({ v5: Redlock, v4: Redlock4 })) {
        const [one, other] = clients.map((each) => new Api(each, ONCE));
        const name = `${t.name} ${version}`;
        for (const resources of [[name], [`{${name}} a`, `{${name}} b`]]) {
          const lock = await (await one.acquire(resources, LONG)).extend(LONG);
          for (const rival of [other, original]) await assert.rejects(rival.acquire(resources.slice(-1), LONG));
          await one.release(lock);
          // A release resolves at a majority, so it may still be on its way to the last member.
          const next = new Api(clients[1]);
          await next.release(await next.acquire(resources, LONG));
        }
      }
    });
  }
}

for (const kinds of [["single"], ["cluster"], ["sentinel"], ["single", "single", "single"]]) {
  for (const library of [IOREDIS, NODE_REDIS]) {
    for (const moment of ["before", "after"]) {
      test(`${kinds.join(", ")} through ${library.name}: nextTick faked ${moment} the import needs no timeout`, async () => {
        const program = fileURLToPath(new URL("faked-tick-program.ts", import.meta.url));
        const members = JSON.stringify(kinds.map((kind, n) => [kind, ...ARGUMENTS[kind](n)]));
        await promisify(execFile)(process.execPath, [program, library.name, members, moment], { timeout: 40_000 });
      });
    }
  }
}

test("three sharded servers that reply with ERR CROSSSLOT", async (t) => {
  const clients = (await open(t, IOREDIS, ["cluster", "cluster", "cluster"])).map((client) => ({
    eval: (...args) => client.eval(...args).catch(({ message }) => Promise.reject(new Error(`ERR ${message}`))),
  }));
  await (await new Redlock(clients, ONCE).acquire([t.name], LONG)).release();
});
