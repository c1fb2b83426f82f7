/** The client of scale.ts. It reads `WORKLOAD URL COUNT` lines and answers each with a number. */
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { LockManager } from "../src/index.ts";
import { loadHoldfast, PREVIOUS } from "./libraries/index.ts";

const { connect } = await loadHoldfast(process.argv[2] === PREVIOUS);
const heapBytes = (): number => (globalThis.gc?.(), process.memoryUsage().heapUsed);

async function elapsedMs(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return performance.now() - startMs;
}

const WORKLOADS: Record<string, (locks: LockManager, name: string, names: string[]) => Promise<number>> = {
  /** Client CPU time to add shared holders one at a time and release them. */
  async shared(locks, name, { length }) {
    const before = process.cpuUsage();
    const held = [];
    while (held.length < length) held.push(await locks.acquire(name, { mode: "shared" }));
    for (const lock of held) await lock.release();
    const { user, system } = process.cpuUsage(before);
    return (user + system) / 1_000;
  },
  /** Queues and serves waiters. Returns the heap per waiter in kB. */
  async waiters(locks, name, names) {
    const holder = await locks.acquire(name);
    const before = heapBytes();
    const waiters = Promise.all(names.map(() => locks.request(name, () => {})));
    do await sleep(names.length / 4);
    while ((await locks.query({ name, limit: Infinity })).pending.length < names.length);
    const bytes = heapBytes() - before;
    await holder.release();
    await waiters;
    return bytes / names.length / 1_000;
  },
  set: (locks, _, names) => elapsedMs(async () => await (await locks.acquireAll(names)).release()),
  async query(locks, prefix, names) {
    const held = await Promise.all(names.map((name) => locks.acquire(name)));
    const ms = await elapsedMs(() => locks.query({ prefix }));
    await Promise.all(held.map((lock) => lock.release()));
    return ms;
  },
};

const managers: Record<string, LockManager> = {};
for await (const line of createInterface({ input: process.stdin })) {
  const [workload = "", url = "", count] = line.split(" ");
  const name = crypto.randomUUID().slice(0, 8);
  const names = Array.from({ length: Number(count) }, (_, n) => `${name}:${n}`);
  console.log(JSON.stringify(await WORKLOADS[workload]?.((managers[url] ??= await connect(url)), name, names)));
}
process.exit(0);
