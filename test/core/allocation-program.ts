/** Prints the heap bytes that one uncontended lock allocates, for each kind of call. allocation.test.ts runs it. */
import { GCProfiler, getHeapStatistics } from "node:v8";
import { connect } from "../../src/index.ts";

const LOCKS = 300;
const locks = await connect("memory:");
const options = { signal: new AbortController().signal, waitMs: 60_000 };
const semaphore = locks.semaphore("semaphore", { permits: 3 });
const work = () => {};

const CALLS = {
  request: () => locks.request("a", options, work),
  acquire: async () => await (await locks.acquire("a")).release(),
  tryAcquire: async () => await (await locks.tryAcquire("a")).release(),
  semaphore: () => semaphore.request(work),
  acquireAll: async () => await (await locks.acquireAll(["a", "b", "c"])).release(),
};

async function bytesPerCall(call) {
  const profiler = new GCProfiler();
  profiler.start();
  let bytes = -getHeapStatistics().used_heap_size;
  for (let count = 0; count < LOCKS; count++) await call();
  bytes += getHeapStatistics().used_heap_size;
  for (const { beforeGC, afterGC } of profiler.stop().statistics)
    bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  return Math.round(bytes / LOCKS);
}

const results = {};
for (const [name, call] of Object.entries(CALLS)) {
  // The first round includes the compilation.
  await bytesPerCall(call);
  results[name] = await bytesPerCall(call);
}
await locks.close();
console.log(JSON.stringify(results));
