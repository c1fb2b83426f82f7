/** Libraries for one Redis server or a Redlock quorum. All use ioredis where they can. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Redis } from "ioredis";
import { type Library, load, type Lock, renewing, type Settings, TTL_MS, UNLIMITED, verrou } from "./library.ts";

/** Without an offline queue, so that a peer does not wait for a node that is down. */
async function clientsOf(url: string, { autoPipelining = false }: Settings): Promise<[Redis, ...Redis[]]> {
  const { Redis } = await import("ioredis");
  const options = { enableOfflineQueue: false, lazyConnect: true, enableAutoPipelining: autoPipelining };
  const clients = url
    .replaceAll(/^redlock:|\?.*/g, "")
    .split(",")
    .map((each) => new Redis(each, options).on("error", () => {}));
  await Promise.all(clients.map((client) => client.connect()));
  return clients as [Redis, ...Redis[]];
}

interface Redlock {
  acquire(
    names: string[],
    ttlMs: number,
  ): Promise<Record<"unlock" | "release" | "extend", (ttlMs?: number) => Promise<unknown>>>;
  using(names: string[], ttlMs: number, work: () => unknown): Promise<unknown>;
}

async function createRedlock(version: 4 | 5, clients: Redis[], options: object): Promise<Redlock> {
  const module = await load<{ default: new (clients: Redis[], options: object) => Redlock }>(`redlock${version}`);
  return new module.default(clients, options);
}

function retryOptions({ pollMs }: Settings): object {
  return pollMs === undefined ? {} : { retryDelay: pollMs, retryJitter: pollMs };
}

async function redlock4(url: string, settings: Settings): Promise<Lock> {
  const locks = await createRedlock(4, await clientsOf(url, settings), { retryCount: -1, ...retryOptions(settings) });
  return async (name, work) => {
    const held = await locks.acquire([name], TTL_MS);
    await (settings.renews ? renewing(() => held.extend(TTL_MS), work) : work());
    await held.unlock();
  };
}

async function redlock5(url: string, settings: Settings): Promise<Lock> {
  const clients = await clientsOf(url, settings);
  // It keeps its votes between retries, so a split vote blocks all clients for a lease. A failed call releases them.
  const retriesOutside = clients.length > 1;
  const locks = await createRedlock(5, clients, { retryCount: retriesOutside ? 0 : -1, ...retryOptions(settings) });
  const attempt: Lock = settings.renews
    ? (name, work) => locks.using([name], TTL_MS, work)
    : async (name, work) => {
        const held = await locks.acquire([name], TTL_MS);
        await work();
        await held.release();
      };
  const retrying: Lock = (name, work) => {
    let hasRun = false;
    return attempt(name, () => ((hasRun = true), work())).catch(async () => {
      // The release of a lock that won only a bare majority can fail after the work is done.
      if (hasRun) return;
      await sleep(2 * Math.random() * (settings.pollMs ?? 200));
      await retrying(name, work);
    });
  };
  return retriesOutside ? retrying : attempt;
}

async function redlockUniversal(url: string, settings: Settings): Promise<Lock> {
  const { createLock, createRedlock, IoredisAdapter } = await import("redlock-universal");
  const [first, ...others] = await clientsOf(url, settings);
  const adapter = new IoredisAdapter(first);
  const adapters = [adapter, ...others.map((client) => new IoredisAdapter(client))];
  const options = { ttl: TTL_MS, retryAttempts: UNLIMITED, ...(settings.pollMs && { retryDelay: settings.pollMs }) };
  return async (key, work) => {
    const lock =
      others.length === 0 ? createLock({ adapter, key, ...options }) : createRedlock({ adapters, key, ...options });
    if (settings.renews) return await lock.using(async () => await work());
    const handle = await lock.acquire();
    await work();
    return await lock.release(handle);
  };
}

async function redisSemaphore(url: string, settings: Settings): Promise<Lock> {
  const { Mutex, RedlockMutex } = await import("redis-semaphore");
  const clients = await clientsOf(url, settings);
  const options = {
    lockTimeout: settings.ttlMs ?? TTL_MS,
    acquireTimeout: UNLIMITED,
    ...(!settings.renews && { refreshInterval: 0 }),
    ...(settings.pollMs && { retryInterval: settings.pollMs }),
  };
  return async (name, work) => {
    const mutex =
      clients.length === 1 ? new Mutex(clients[0], name, options) : new RedlockMutex(clients, name, options);
    await mutex.acquire();
    await work();
    await mutex.release();
  };
}

async function simpleRedisMutex(url: string, { renews }: Settings): Promise<Lock> {
  type Release = (() => Promise<void>) & { refreshTimeout(): Promise<void> };
  const { createClient } = await load<{ createClient: (options: object) => { connect(): Promise<object> } }>("redis");
  const { lock } = await load<{ lock: (client: object, name: string, options: object) => Promise<Release> }>(
    "simple-redis-mutex",
  );
  const client = await createClient({ url }).connect();
  return async (name, work) => {
    const release = await lock(client, name, { timeout: TTL_MS });
    await (renews ? renewing(() => release.refreshTimeout(), work) : work());
    await release();
  };
}

const POLLING_PEER = {
  kind: "peer",
  polls: true,
  tunings: (): Settings[] => [{ autoPipelining: true }, { autoPipelining: false }],
} as const;

export const REDLOCK: readonly Library[] = [
  { name: "redlock 4", ...POLLING_PEER, open: redlock4 },
  { name: "redlock 5", ...POLLING_PEER, open: redlock5 },
  { name: "redlock-universal", ...POLLING_PEER, open: redlockUniversal },
  { name: "redis-semaphore", ...POLLING_PEER, open: redisSemaphore },
];

export const REDIS: readonly Library[] = [
  ...REDLOCK,
  {
    name: "verrou",
    ...POLLING_PEER,
    open: async (url, settings) => await verrou("redis", { connection: (await clientsOf(url, settings))[0] }, settings),
  },
  { name: "simple-redis-mutex", kind: "peer", open: simpleRedisMutex },
];
