/** The clients of scale.ts. It reads `WORKLOAD URL COUNT CLIENTS` lines and answers each with a `Result`. */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { LockManager } from "../src/index.ts";
import { loadHoldfast, PREVIOUS } from "./libraries/index.ts";

export interface Result {
  readonly cpuMs: number;
  /** The workload's own measurement, if it has one. */
  readonly value: number;
}

interface Run {
  readonly locks: LockManager;
  /** One entry per request. The clients alternate. */
  readonly turns: readonly LockManager[];
  readonly name: string;
}

const { connect } = await loadHoldfast(process.argv[2] === PREVIOUS);
const heapBytes = (): number => (globalThis.gc?.(), process.memoryUsage().heapUsed);
/** A fixed permutation, because the factor is a prime. */
const shuffled = <T>(items: readonly T[]): T[] => items.map((_, n) => items[(n * 7_919) % items.length] as T);

async function elapsedMs(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return performance.now() - startMs;
}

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

const WORKLOADS: Record<string, (run: Run) => Promise<number | void>> = {
  /** Adds shared holders one at a time, and releases them out of order. */
  async shared({ turns, name }) {
    const held = [];
    for (const locks of turns) held.push(await locks.acquire(name, { mode: "shared" }));
    for (const lock of shuffled(held)) await lock.release();
  },
  waiters: (run) => serve(run),
  /** In kB per waiter. */
  async heap(run) {
    let bytes = -heapBytes();
    await serve(run, () => (bytes += heapBytes()));
    return bytes / run.turns.length / 1_000;
  },
  set: ({ locks, turns, name }) =>
    elapsedMs(async () => await (await locks.acquireAll(turns.map((_, n) => `${name}:${n}`))).release()),
  async query({ locks, turns, name }) {
    const held = await Promise.all(turns.map((_, n) => locks.acquire(`${name}:${n}`)));
    const ms = await elapsedMs(() => locks.query({ prefix: name }));
    await Promise.all(held.map((lock) => lock.release()));
    return ms;
  },
};

const managers: Record<string, LockManager> = {};
for await (const line of createInterface({ input: process.stdin })) {
  const [workload = "", url = "", count, clients = 1] = line.split(" ");
  const turns: LockManager[] = [];
  for (let n = 0; n < Number(count); n++)
    turns.push((managers[`${n % Number(clients)} ${url}`] ??= await connect(url)));
  const name = crypto.randomUUID().slice(0, 8);
  const before = process.cpuUsage();
  const value = await WORKLOADS[workload]?.({ locks: turns[0] as LockManager, turns, name });
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify({ cpuMs: (user + system) / 1_000, value }));
}
process.exit(0);
