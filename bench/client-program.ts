/**
 * One client process of one library, so that libraries share neither compiled code nor a heap. It reads commands of the form
 * `VERB URL NAME MS HOLD_MS WORKERS NAMES SETTINGS` (see `Load` in client.ts) and answers each with a line of JSON:
 *
 * - `run`: the workers acquire and release for MS, and at least once. Answers with a `Sample`.
 * - `block`: acquires NAME and starts WORKERS waiters. `unblock` releases it and lets them finish.
 */
import { createInterface } from "node:readline";
import { LIBRARIES } from "./libraries/index.ts";
import type { Lock, Settings } from "./libraries/library.ts";

export interface Sample {
  /** Cycles per second. */
  readonly rate: number;
  /** Absent for clients in other languages. */
  readonly cost?: { readonly cycles: number; readonly cpuMicros: number };
  /** On the machine's monotonic clock, in milliseconds. Empty without a critical section. */
  readonly holds: [requested: number, granted: number, released: number][];
}

const [engine = "", libraryName] = process.argv.slice(2);
const open = LIBRARIES[engine]?.find(({ name }) => name === libraryName)?.open;
if (open === undefined) throw new Error(`no library ${libraryName} for ${engine}`);

const originMs = -performance.now() + Number(process.hrtime.bigint()) / 1e6;
const exactNow = (): number => Number(process.hrtime.bigint()) / 1e6;
const never = new Int32Array(new SharedArrayBuffer(4));
const nothing = (): void => {};

async function run(
  lock: Lock,
  nameSources: (() => string)[],
  ms: number,
  holdMs: number,
  isShared: boolean,
): Promise<Sample> {
  const holds: Sample["holds"] = [];
  const cpuBefore = process.cpuUsage();
  const start = performance.now();
  let cycles = 0;
  const hold = async (requested: number, isLate: boolean): Promise<void> => {
    const granted = exactNow();
    if (!isLate) {
      // Timers are accurate only to a millisecond, so the last part is a blocking sleep.
      await new Promise((resolve) => setTimeout(resolve, holdMs - 2));
      Atomics.wait(never, 0, 0, granted + holdMs - exactNow());
    }
    holds.push([originMs + requested, granted, exactNow()]);
  };
  const work = async (nextName: () => string): Promise<void> => {
    let now = start;
    do {
      const requested = now;
      // Waiters that are left when the time is up skip their critical section, which shortens the round.
      const section = (): unknown => hold(requested, isShared && performance.now() > start + ms);
      await lock(nextName(), holdMs > 0 ? section : nothing);
      cycles++;
    } while ((now = performance.now()) < start + ms);
  };
  await Promise.all(nameSources.map(work));
  const rate = (cycles * 1_000) / (performance.now() - start);
  const { user, system } = process.cpuUsage(cpuBefore);
  return { rate, cost: { cycles, cpuMicros: user + system }, holds };
}

let newNames = 0;

function nameSource(names: string, name: string, worker: number): () => string {
  if (names === "new") return () => `${name}-new-${newNames++}`;
  const reused = names === "own" ? `${name}-${worker}` : name;
  return () => reused;
}

/** Resolves to the function that unblocks. */
async function block(lock: Lock, name: string, waiters: number): Promise<() => Promise<unknown>> {
  const [granted, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const holder = lock(name, () => (granted.resolve(), finished.promise));
  await granted.promise;
  const waiting = Array.from({ length: waiters }, () => lock(name, nothing));
  return () => (finished.resolve(), Promise.all([holder, ...waiting]));
}

const opened: Record<string, Lock> = {};
let unblock = async (): Promise<unknown> => undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, url = "", name = "", ms, holdMs, workers, names = "", settings = "{}"] = line.split(" ");
  const lock = (opened[`${url} ${settings}`] ??= await open(url, JSON.parse(settings) as Settings));
  if (verb === "block") unblock = await block(lock, name, Number(workers));
  if (verb === "unblock") await unblock();
  const sources = Array.from({ length: Number(workers) }, (_, worker) => nameSource(names, name, worker));
  console.log(
    JSON.stringify(verb === "run" ? await run(lock, sources, Number(ms), Number(holdMs), names === "shared") : {}),
  );
}
process.exit(0);
