/**
 * Runs test files concurrently. Most files mainly wait for servers and leases, so another one starts whenever the CPUs
 * have idle time.
 */
import { cpus, getPriority } from "node:os";
import { setTimeout } from "node:timers/promises";

const MIN_IDLE_SHARE = 0.3;
const POLL_INTERVAL_MS = 250;
const MIN_CONCURRENCY = 2;
const MAX_CONCURRENCY = 8;

function processorTimes(): { idle: number; total: number } {
  const sum = { idle: 0, total: 0 };
  for (const { times } of cpus()) {
    // Low-priority work yields to the tests, unless they have a low priority themselves.
    sum.idle += times.idle + (getPriority() > 0 ? 0 : times.nice);
    sum.total += times.idle + times.user + times.sys + times.nice + times.irq;
  }
  return sum;
}

async function hasIdleTime(): Promise<boolean> {
  const before = processorTimes();
  await setTimeout(POLL_INTERVAL_MS);
  const after = processorTimes();
  return after.idle - before.idle > MIN_IDLE_SHARE * (after.total - before.total);
}

/** `jobs` limits the number of files that run at once. */
export async function schedule(
  files: readonly string[],
  run: (file: string) => Promise<void>,
  jobs: number = MAX_CONCURRENCY,
): Promise<void> {
  const running = new Set<Promise<void>>();
  for (const file of files) {
    while (running.size >= Math.min(MIN_CONCURRENCY, jobs)) {
      if ((await Promise.race([hasIdleTime(), ...running])) === true && running.size < jobs) break;
    }
    const task: Promise<void> = run(file).then(() => void running.delete(task));
    running.add(task);
  }
  await Promise.all(running);
}
