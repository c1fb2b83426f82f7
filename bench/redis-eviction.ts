/**
 * The cost of eviction protection, and how soon its cleanup ends.
 *
 *   node bench/redis-eviction.ts cost|cleanup [server|cluster] [rounds or holds]
 */
import { setTimeout as sleep } from "node:timers/promises";
import { startRedisCluster } from "../servers/redis-topologies.ts";
import { type RedisServer, startRedis } from "../servers/redis.ts";
import { connect, type LockManager } from "../src/index.ts";

const CALLERS = 64;
const HOLD_MS = 30_000;
const [task, topology = "server", size] = process.argv.slice(2);
if ((task !== "cost" && task !== "cleanup") || (topology !== "server" && topology !== "cluster"))
  throw new Error("usage: node bench/redis-eviction.ts cost|cleanup [server|cluster] [rounds or holds]");

const options = { open: true, settings: ["maxmemory 2gb"] };
const deployment = topology === "cluster" ? await startRedisCluster(options) : await startRedis(options);
const servers: readonly RedisServer[] = "nodes" in deployment ? deployment.nodes : [deployment];
const url = `${topology === "cluster" ? "redis+cluster" : "redis"}://127.0.0.1:${servers[0]?.port}`;
let serial = 0;

/** A manager that has connected under `noeviction` keeps that mode, so both modes can be compared on one server. */
async function connectUnder(policy: string, query = ""): Promise<LockManager> {
  for (const server of servers) await server.command("CONFIG", "SET", "maxmemory-policy", policy);
  return await connect(url + query);
}

/** The sum over all servers of the number that follows `label` in INFO. */
async function total(label: string): Promise<number> {
  const infos = await Promise.all(servers.map((server) => server.command("INFO")));
  return infos.reduce<number>((sum, info) => sum + Number.parseFloat(String(info).split(label)[1] ?? "0"), 0);
}

/** Resolves to the milliseconds that `count` cycles take. */
async function time(count: number, callers: number, cycle: (caller: number) => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  let started = 0;
  const work = async (caller: number): Promise<void> => {
    while (started++ < count) await cycle(caller);
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => work(caller)));
  return performance.now() - startMs;
}

async function compareCost(rounds: number): Promise<void> {
  const plain = await connectUnder("noeviction", "?prefix=a:");
  const guarded = await connectUnder("volatile-lru", "?prefix=b:");
  const workloads: [label: string, callers: number, nameOf: (caller: number) => string][] = [
    ["1 caller, one name", 1, () => "name"],
    ["64 callers, a name each", CALLERS, (caller) => `name ${caller}`],
    ["8 callers, one name", 8, () => "name"],
    ["1 caller, new names", 1, () => `new ${serial++}`],
    ["64 callers, new names", CALLERS, () => `new ${serial++}`],
  ];
  for (const [label, callers, nameOf] of workloads) {
    const run = (locks: LockManager): Promise<number> =>
      time(callers === CALLERS ? 256 : 32, callers, (caller) => locks.request(nameOf(caller), () => {}));
    const ratios: number[] = [];
    for (let round = 0; round < rounds; round++) {
      const beforeMs = await run(plain);
      const guardedMs = (await run(guarded)) + (await run(guarded));
      ratios.push(guardedMs / (beforeMs + (await run(plain))));
    }
    ratios.sort((left, right) => left - right);
    const [lower, median, upper] = [0.25, 0.5, 0.75].map((share) => ratios[Math.floor(share * rounds)]?.toFixed(2));
    console.log(`${label}: ${median} times as long (quartiles ${lower} to ${upper})`);
  }
  await Promise.all([plain.close(), guarded.close()]);
}

/** With the shortest `rememberMs`, whatever remains is due to the cleanup. */
async function watchCleanup(holds: number): Promise<void> {
  const locks = await connectUnder("volatile-lru", "?rememberMs=100");
  const report = async (moment: string): Promise<void> =>
    console.log(`${moment}: ${await total("db0:keys=")} keys, ${((await total("used_memory:")) / 1e6).toFixed(1)} MB`);
  await report("before");
  const tookMs = await time(holds, CALLERS, () => locks.request(`hold ${serial++}`, { minHoldMs: HOLD_MS }, () => {}));
  const endMs = performance.now() + HOLD_MS;
  await report(`after ${holds} holds in ${Math.round(tookMs / 1_000)} s`);
  await sleep(endMs - performance.now());
  await report("when the last hold ends");
  while ((await total("db0:keys=")) > 0 && performance.now() < endMs + 120_000) await sleep(200);
  await report(`${((performance.now() - endMs) / 1_000).toFixed(1)} s later`);
  await locks.close();
}

try {
  await (task === "cost" ? compareCost(Number(size ?? 200)) : watchCleanup(Number(size ?? 1_000_000)));
} finally {
  await deployment.stop();
}
