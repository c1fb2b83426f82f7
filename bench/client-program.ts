/**
 * One client process of one library, so that libraries share neither compiled code nor a heap. It reads commands of the form
 * `VERB URL NAME MS HOLD_MS WORKERS POLL_MS` and answers each with a line of JSON:
 *
 * - `run`: each worker acquires and releases its own name for MS. Answers with a `Sample`.
 * - `block`: acquires NAME and starts WORKERS waiters. `unblock` releases it and lets them finish.
 */
import { createInterface } from "node:readline";
import { LIBRARIES } from "./libraries/index.ts";
import type { Lock } from "./libraries/library.ts";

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

async function run(lock: Lock, names: string[], ms: number, holdMs: number): Promise<Sample> {
  const holds: Sample["holds"] = [];
  const cpuBefore = process.cpuUsage();
  const start = performance.now();
  let cycles = 0;
  const work = async (name: string): Promise<void> => {
    for (let requested = start; requested < start + ms; requested = performance.now(), cycles++) {
      const release = await lock(name);
      if (holdMs > 0) {
        const granted = exactNow();
        // Timers are accurate only to a millisecond, so the last part is a blocking sleep.
        await new Promise((resolve) => setTimeout(resolve, holdMs - 2));
        Atomics.wait(never, 0, 0, granted + holdMs - exactNow());
        holds.push([originMs + requested, granted, exactNow()]);
      }
      await release();
    }
  };
  await Promise.all(names.map(work));
  const rate = (cycles * 1_000) / (performance.now() - start);
  const { user, system } = process.cpuUsage(cpuBefore);
  return { rate, cost: { cycles, cpuMicros: user + system }, holds };
}

const opened: Record<string, Lock> = {};
let unblock = async (): Promise<unknown> => undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb, url = "", name = "", ...numbers] = line.split(" ");
  const [ms = 0, holdMs = 0, length = 1, pollMs = 0] = numbers.map(Number);
  const lock = (opened[`${url} ${pollMs}`] ??= await open(url, pollMs || undefined));
  if (verb === "block") {
    const release = await lock(name);
    const waiters = Array.from({ length }, async () => await (await lock(name))());
    unblock = () => Promise.all([release(), ...waiters]);
  }
  if (verb === "unblock") await unblock();
  const names = Array.from({ length }, (_, worker) => `${name}-${worker}`);
  console.log(JSON.stringify(verb === "run" ? await run(lock, names, ms, holdMs) : {}));
}
process.exit(0);
