/** The client side of isolation.ts. */
import { setTimeout as sleep } from "node:timers/promises";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import type { LockManager } from "../src/index.ts";
import { size } from "./effort.ts";
import type { Run, Workload } from "./workload.ts";

const TTL_MS = 3_000;
const HOLDERS = 4;
const BUSY_NAMES = size(300);
const LOCKS_PER_SAMPLE = size(750);
const READERS = 16;

/** Returns how many locks with a short lease are lost within two leases of calling `disturb`. */
async function lostLocks(locks: LockManager, name: string, disturb: () => unknown): Promise<number> {
  const holders = await Promise.all(
    Array.from({ length: HOLDERS }, (_, n) => locks.acquire(`${name}:healthy:${n}`, { ttlMs: TTL_MS })),
  );
  await disturb();
  await sleep(size(2 * TTL_MS));
  return holders.filter((lock) => !lock.isHeld()).length;
}

async function sqlSession(url: string): Promise<{ query(sql: string): Promise<unknown>; end(): Promise<void> }> {
  if (url.startsWith("mysql:")) return await createConnection(url);
  const client = new Client(url);
  await client.connect();
  return client;
}

/** The increase of a PostgreSQL counter. `work` gets its own connections, because a session reports its counters when it ends. */
async function counted(
  { url, connect }: Run,
  counter: string,
  work: (locks: LockManager) => Promise<unknown>,
): Promise<number> {
  const observer = new Client(url);
  await observer.connect();
  const sql = `SELECT ${counter} AS n FROM pg_stat_database WHERE datname = current_database()`;
  const read = async (): Promise<number> => {
    await sleep(1_100);
    return Number((await observer.query<{ n: string }>(sql)).rows[0]?.n);
  };
  const locks = await connect(url);
  const before = await read();
  await work(locks);
  await locks.close();
  const after = await read();
  await observer.end();
  return after - before;
}

/** Buffers read per lock by three workers on one name. */
async function buffersPerLock(run: Run): Promise<number> {
  const work = async (locks: LockManager): Promise<void> => {
    for (let n = 0; n < LOCKS_PER_SAMPLE / 3; n++) await locks.request(run.name, () => {});
  };
  const buffers = await counted(run, "blks_hit + blks_read", (locks) => Promise.all([locks, locks, locks].map(work)));
  return buffers / LOCKS_PER_SAMPLE;
}

export const ISOLATION_WORKLOADS: Record<string, Workload> = {
  async burst({ turns, name, url, connect }) {
    await using other = await connect(url);
    await using locks = await connect(url);
    const busy = await Promise.all(Array.from({ length: BUSY_NAMES }, (_, n) => other.acquire(`${name}:${n}`)));
    return await lostLocks(locks, name, () => {
      for (const n of turns.keys()) locks.acquire(busy[n % BUSY_NAMES]?.name ?? name).catch(() => {});
    });
  },
  async blockedRow({ name, url, connect }) {
    await using locks = await connect(url);
    await using blocked = await locks.acquire(name, { ttlMs: TTL_MS });
    const session = await sqlSession(url);
    const table = url.startsWith("mysql:") ? "holdfast_names" : "holdfast.names";
    await session.query("BEGIN");
    const lost = await lostLocks(locks, name, () =>
      session.query(`SELECT 1 FROM ${table} WHERE name = '${blocked.name}' FOR UPDATE`),
    );
    await session.end();
    return lost;
  },
  buffers: buffersPerLock,
  async buffersBesideSnapshot(run) {
    const session = await sqlSession(run.url);
    await session.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    for (let sample = 0; sample < 3; sample++) await buffersPerLock(run);
    const buffers = await buffersPerLock(run);
    await session.end();
    return buffers;
  },
  deadlocks: (run) =>
    counted(run, "deadlocks", async (locks) => {
      for (let round = 0; round < run.turns.length; round++) {
        const readers = await Promise.all(
          Array.from({ length: READERS }, () => locks.acquire(run.name, { mode: "shared" })),
        );
        const renewals = readers.map((lock) => lock.renew().catch(() => {}));
        await Promise.all([...renewals, ...readers.toReversed().map((lock) => lock.release())]);
      }
    }),
};
