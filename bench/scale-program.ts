/** The clients of scale.ts and isolation.ts. It reads `WORKLOAD URL COUNT CLIENTS` lines and answers each with a `Result`. */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { HeldLock, LockManager } from "../src/index.ts";
import { ISOLATION_WORKLOADS } from "./isolation-workloads.ts";
import { CURRENT, loadBuilt } from "./libraries/holdfast.ts";
import type { Run, Workload } from "./workload.ts";

export interface Result {
  readonly cpuMs: number;
  /** The workload's own measurement, if it has one. */
  readonly value: number;
}

const { connect } = await loadBuilt(CURRENT);
const heapBytes = (): number => (globalThis.gc?.(), process.memoryUsage().heapUsed);
/** A fixed permutation, because the factor is a prime. */
const shuffled = <T>(items: readonly T[]): T[] => items.map((_, n) => items[(n * 7_919) % items.length] as T);

let held: HeldLock[] = [];

/** Queues the waiters behind a holder, and then serves them. */
async function serve({ locks, turns, name }: Run, whenQueued?: () => void): Promise<void> {
  const holder = await locks.acquire(name);
  const waiters = Promise.all(turns.map((each) => each.request(name, () => {})));
  // The pause grows with the load, so that the number of queries does not.
  do await sleep(turns.length / 4);
  while ((await locks.query({ name, limit: Infinity })).pending.length < turns.length);
  whenQueued?.();
  await holder.release();
  await waiters;
}

const WORKLOADS: Record<string, Workload> = {
  /** Adds shared holders one at a time, and releases them out of order. */
  async shared({ turns, name }) {
    const readers = [];
    for (const locks of turns) readers.push(await locks.acquire(name, { mode: "shared" }));
    for (const lock of shuffled(readers)) await lock.release();
  },
  waiters: (run) => serve(run),
  /** In kB per waiter. */
  async heap(run) {
    let bytes = -heapBytes();
    await serve(run, () => (bytes += heapBytes()));
    return bytes / run.turns.length / 1_000;
  },
  async set({ locks, turns, name }) {
    await (await locks.acquireAll(turns.map((_, n) => `${name}:${n}`))).release();
  },
  async useNames({ turns, name }) {
    const queue = turns.entries();
    const work = async (): Promise<void> => {
      for (const [n, locks] of queue) await locks.request(`${name}:${n}`, () => {});
    };
    await Promise.all(Array.from({ length: 64 }, work));
  },
  /** Replaces the held locks. */
  async hold({ turns, name }) {
    await Promise.all(held.map((lock) => lock.release()));
    held = await Promise.all(turns.map((locks, n) => locks.acquire(`${name}:${n}`)));
  },
  async query({ locks, turns }) {
    const { length } = (await locks.query()).held;
    if (length !== turns.length) throw new Error(`query() listed ${length} of ${turns.length} locks`);
  },
  ...ISOLATION_WORKLOADS,
};

const managers: Record<string, LockManager> = {};
for await (const line of createInterface({ input: process.stdin })) {
  const [workload = "", url = "", count, clients = 1] = line.split(" ");
  const turns: LockManager[] = [];
  for (let n = 0; n < Number(count); n++)
    turns.push((managers[`${n % Number(clients)} ${url}`] ??= await connect(url)));
  const name = crypto.randomUUID().slice(0, 8);
  const before = process.cpuUsage();
  const value = await WORKLOADS[workload]?.({ locks: turns[0] as LockManager, turns, name, url, connect });
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify({ cpuMs: (user + system) / 1_000, value }));
}
process.exit(0);
