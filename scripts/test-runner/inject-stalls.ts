/** Preloaded by `--stall`. Pauses the test process at random, as an overloaded machine would, while its servers run. */
import { randomInt } from "node:crypto";
import { isMainThread } from "node:worker_threads";

const MAX_INTERVAL_MS = 1_500;
const MIN_STALL_MS = 50;
const MAX_STALL_MS = 500;

// A test may replace the global function with a mock.
const realSetTimeout = setTimeout;

function scheduleStall(): void {
  realSetTimeout(() => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, randomInt(MIN_STALL_MS, MAX_STALL_MS));
    scheduleStall();
  }, randomInt(MAX_INTERVAL_MS)).unref();
}

// Forks inherit these flags, but a test cannot measure the stalls of another process.
process.execArgv = process.execArgv.filter((flag) => !flag.endsWith(import.meta.url));
if (isMainThread) scheduleStall();
