/** Libraries for one Redis server or a Redlock quorum. All use ioredis where they can. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Redis } from "ioredis";
import { type Library, load, type Lock, TTL_MS, UNLIMITED, verrou } from "./library.ts";

const RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

async function clientsOf(url: string): Promise<[Redis, ...Redis[]]> {
  const { Redis } = await import("ioredis");
  return url
    .replaceAll(/^redlock:|\?.*/g, "")
    .split(",")
    .map((each) => new Redis(each)) as [Redis, ...Redis[]];
}

function majority(replies: readonly Promise<unknown>[]): Promise<void> {
  return new Promise((resolve, reject) => {
    let count = 0;
    for (const reply of replies) reply.then(() => (++count > replies.length / 2 ? resolve() : undefined), reject);
  });
}

/** Holdfast's two commands without the library: the rate that a client without any overhead would reach. */
async function scriptsAlone(url: string): Promise<Lock> {
  const { loadScripts } = await import("../../src/engines/redis/scripts.ts");
  const { ArgumentEncoder } = await import("../../src/engines/redis/arguments.ts");
  const [redis] = await clientsOf(url);
  const { request, release } = loadScripts({ rememberMs: TTL_MS, cluster: false });
  await Promise.all([request, release].map(({ source }) => redis.script("LOAD", source)));
  const encoder = new ArgumentEncoder({ channel: "holdfast:wakeup:benchmark" }, TTL_MS);
  const client = { clientId: randomUUID(), host: "host", pid: process.pid };
  const lease = { ttlMs: TTL_MS, pendingTtlMs: TTL_MS, minHoldMs: 0 };
  const terms = encoder.request({
    name: "",
    requestId: "",
    mode: "exclusive",
    limit: 1,
    wait: false,
    steal: false,
    client,
    ...lease,
  });
  return async (name) => {
    const id = randomUUID();
    if (!(Number(await redis.evalsha(request.sha, 1, name, id + terms)) > 0))
      throw new Error("the lock was not granted");
    return () => redis.evalsha(release.sha, 1, name, encoder.release(id, "1"));
  };
}

async function baseline(url: string): Promise<Lock> {
  const clients = await clientsOf(url);
  const [sha] = await Promise.all(clients.map((client) => client.script("LOAD", RELEASE)));
  return async (name) => {
    await majority(clients.map((client) => client.set(name, "owner", "PX", TTL_MS, "NX")));
    return () => majority(clients.map((client) => client.evalsha(String(sha), 1, name, "owner")));
  };
}

async function redlock(version: 4 | 5, url: string, retryDelay: number | undefined): Promise<Lock> {
  interface Redlock {
    acquire(names: string[], ttlMs: number): Promise<Record<"unlock" | "release", () => Promise<unknown>>>;
  }
  const { default: Redlock } = await load<{ default: new (clients: Redis[], options: object) => Redlock }>(
    `redlock${version}`,
  );
  const clients = await clientsOf(url);
  // Version 5 keeps its votes between retries, so a split vote blocks all clients for a lease. A failed call releases them.
  const retriesOutside = version === 5 && clients.length > 1;
  const locks = new Redlock(clients, {
    ...(retriesOutside ? retryDelay && { retryCount: 0 } : { retryCount: -1 }),
    ...(retryDelay && { retryDelay, retryJitter: retryDelay }),
  });
  const retrying = (name: string): ReturnType<Redlock["acquire"]> =>
    locks.acquire([name], TTL_MS).catch(() => sleep(2 * Math.random() * (retryDelay ?? 0)).then(() => retrying(name)));
  return async (name) => {
    const held = await (retriesOutside ? retrying(name) : locks.acquire([name], TTL_MS));
    return () => (version === 4 ? held.unlock() : held.release());
  };
}

async function redlockUniversal(url: string, retryDelay: number | undefined): Promise<Lock> {
  const { createLock, createRedlock, IoredisAdapter } = await import("redlock-universal");
  const [first, ...others] = await clientsOf(url);
  const adapter = new IoredisAdapter(first);
  const adapters = [adapter, ...others.map((client) => new IoredisAdapter(client))];
  const options = { ttl: TTL_MS, retryAttempts: UNLIMITED, ...(retryDelay && { retryDelay }) };
  return async (key) => {
    const lock =
      others.length === 0 ? createLock({ adapter, key, ...options }) : createRedlock({ adapters, key, ...options });
    const handle = await lock.acquire();
    return () => lock.release(handle);
  };
}

async function redisSemaphore(url: string, retryInterval: number | undefined): Promise<Lock> {
  const { Mutex, RedlockMutex } = await import("redis-semaphore");
  const clients = await clientsOf(url);
  const options = {
    lockTimeout: TTL_MS,
    acquireTimeout: UNLIMITED,
    refreshInterval: 0,
    ...(retryInterval && { retryInterval }),
  };
  return async (name) => {
    const mutex =
      clients.length === 1 ? new Mutex(clients[0], name, options) : new RedlockMutex(clients, name, options);
    await mutex.acquire();
    return () => mutex.release();
  };
}

async function simpleRedisMutex(url: string): Promise<Lock> {
  const { createClient } = await load<{ createClient: (options: object) => { connect(): Promise<object> } }>("redis");
  const { lock } = await load<{ lock: (client: object, name: string, options: object) => ReturnType<Lock> }>(
    "simple-redis-mutex",
  );
  const client = await createClient({ url }).connect();
  return (name) => lock(client, name, { timeout: TTL_MS });
}

export const REDLOCK: readonly Library[] = [
  { name: "SET NX, compare and delete", kind: "baseline", open: baseline },
  { name: "redlock 4", kind: "peer", polls: true, open: (url, pollMs) => redlock(4, url, pollMs) },
  { name: "redlock 5", kind: "peer", polls: true, open: (url, pollMs) => redlock(5, url, pollMs) },
  { name: "redlock-universal", kind: "peer", polls: true, open: redlockUniversal },
  { name: "redis-semaphore", kind: "peer", polls: true, open: redisSemaphore },
];

export const REDIS: readonly Library[] = [
  { name: "Holdfast's scripts alone", kind: "baseline", open: scriptsAlone },
  ...REDLOCK,
  {
    name: "verrou",
    kind: "peer",
    polls: true,
    open: async (url, pollMs) => await verrou("redis", { connection: (await clientsOf(url))[0] }, pollMs),
  },
  { name: "simple-redis-mutex", kind: "peer", open: simpleRedisMutex },
];
