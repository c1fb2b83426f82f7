/**
 * Runs test files concurrently. Most files mainly wait for servers and leases, so another one starts whenever the CPUs
 * have idle time.
 */
import { availableParallelism } from "node:os";
import { setTimeout } from "node:timers/promises";
import { hostTimes, quotaTimes } from "./machine-load.ts";

const MIN_IDLE_SHARE = 0.3;
const POLL_INTERVAL_MS = 250;
const MIN_CONCURRENCY = 2;
const MAX_CONCURRENCY = 12;
/** A long file is idle while its servers start, but may then need a whole CPU for minutes. */
const MAX_LONG_FILES = availableParallelism() + 1;

export interface TestFile {
  readonly path: string;
  readonly isLong: boolean;
  /** It only computes, and passes however slowly it runs. */
  readonly isUntimed: boolean;
  /** It controls the load of the machine, so it runs after all other files have ended. */
  readonly runsAlone: boolean;
}

async function hasIdleTime(): Promise<boolean> {
  const limits = [hostTimes, quotaTimes].map((read) => ({ read, before: read() }));
  await setTimeout(POLL_INTERVAL_MS);
  return limits.every(({ read, before }) => {
    const after = read();
    return after.idleMs - before.idleMs > MIN_IDLE_SHARE * (after.totalMs - before.totalMs);
  });
}

/**
 * Starts `files` in order, and at most `jobs` of them at once. Untimed files come last. Until then, one of them at a time runs at low
 * priority in the idle time that is too short for another file.
 */
export async function schedule(
  files: readonly TestFile[],
  run: (path: string, isBackground: boolean) => Promise<void>,
  jobs: number = MAX_CONCURRENCY,
): Promise<void> {
  const queue = files
    .filter(({ runsAlone }) => !runsAlone)
    .toSorted((a, b) => Number(a.isUntimed) - Number(b.isUntimed));
  const running = new Map<Promise<void>, TestFile>();
  const hasRoomFor = ({ isLong }: TestFile): boolean =>
    running.size < jobs && (!isLong || [...running.values()].filter((each) => each.isLong).length < MAX_LONG_FILES);

  async function runInBackground(): Promise<void> {
    for (let file = queue.at(-1); file?.isUntimed; file = queue.at(-1)) {
      queue.pop();
      await run(file.path, true);
    }
  }
  // A limit that the user has lowered is exact.
  const background = jobs < MAX_CONCURRENCY ? undefined : runInBackground();
  for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
    while (running.size >= Math.min(MIN_CONCURRENCY, jobs)) {
      if ((await Promise.race([hasIdleTime(), ...running.keys()])) === true && hasRoomFor(file)) break;
    }
    const task: Promise<void> = run(file.path, false).then(() => void running.delete(task));
    running.set(task, file);
  }
  await Promise.all([...running.keys(), background]);
  for (const { path } of files.filter(({ runsAlone }) => runsAlone)) await run(path, false);
}
