/**
 * One client process of one library, so that libraries share neither compiled code nor a heap. It reads commands of the form
 * `VERB URL NAME MS HOLD_MS SETTINGS` (see `Load` in client.ts) and answers each with a line of JSON:
 *
 * - `run`: acquires and releases at least once, and for MS or until SIGUSR2. Answers with a `Sample`.
 * - `many-names`: like `run`, with concurrent callers and names that start with NAME. The command ends with `CALLERS NAMES SEED`
 *   (see `Spread` in client.ts). Answers with a `ManyNamesSample`.
 * - `crash-waiting` and `crash-holding`: run for MS. Then they answer with the time, and kill the process in that state.
 * - `acquire` holds NAME until `release`.
 */
import { hash } from "node:crypto";
import { createInterface } from "node:readline";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import type { Spread } from "./client.ts";
import { PREVIOUS_LIBRARY, THREADED } from "./libraries/holdfast.ts";
import { LIBRARIES } from "./libraries/index.ts";
import type { Lock, Settings } from "./libraries/library.ts";
import { type Call, exactNow, type ManyNamesSample, type Sample } from "./sample.ts";

const [engine = "", libraryName] = process.argv.slice(2);
const open = [...(LIBRARIES[engine] ?? []), PREVIOUS_LIBRARY, THREADED].find(({ name }) => name === libraryName)?.open;
if (open === undefined) throw new Error(`no library ${libraryName} for ${engine}`);

/** A waiter dies within this time, which covers a turn of the queue. */
const CRASH_SPREAD_MS = 100;

const never = new Int32Array(new SharedArrayBuffer(4));
const nothing = (): void => {};

let runsUntilMs = 0;
process.on("SIGUSR2", () => (runsUntilMs = 0));

async function run(lock: Lock, name: string, ms: number, holdMs: number): Promise<Sample> {
  const holds: Sample["holds"] = [];
  const cpuBefore = process.cpuUsage();
  const start = performance.now();
  runsUntilMs = start + ms;
  const hold = async (requested: number): Promise<void> => {
    const granted = exactNow();
    // Timers are accurate only to a millisecond, so the last part is a blocking sleep.
    await new Promise((resolve) => setTimeout(resolve, holdMs - 2));
    Atomics.wait(never, 0, 0, granted + holdMs - exactNow());
    holds.push([requested, granted, exactNow()]);
  };
  let cycles = 0;
  do {
    await lock(name, holdMs > 0 ? hold.bind(null, exactNow()) : nothing);
    cycles++;
  } while (performance.now() < runsUntilMs);
  const rate = (cycles * 1_000) / (performance.now() - start);
  const { user, system } = process.cpuUsage(cpuBefore);
  return { rate, cpuMicros: (user + system) / cycles, holds };
}

/** Starts at another multiple in each process, so that new names are also new to the store. */
let newName = process.pid * 1e9;

function nameSequence({ names, seed }: Spread): () => number {
  if (names === 0) return () => newName++;
  // The Park-Miller generator, because Math.random() takes no seed.
  let state = 1 + hash("sha256", seed, "buffer").readUIntBE(0, 3);
  return () => (state = (state * 48_271) % (2 ** 31 - 1)) % names;
}

async function runManyNames(
  lock: Lock,
  prefix: string,
  ms: number,
  holdMs: number,
  spread: Spread,
): Promise<ManyNamesSample> {
  const nextName = nameSequence(spread);
  const calls: Call[] = [];
  let longestGcMs = 0;
  const collections = new PerformanceObserver((list) => {
    for (const { duration } of list.getEntries()) longestGcMs = Math.max(longestGcMs, duration);
  });
  collections.observe({ entryTypes: ["gc"] });
  const cpuBefore = process.cpuUsage();
  const endMs = exactNow() + ms;
  const call = async (name: number): Promise<void> => {
    const requested = exactNow();
    let granted = NaN;
    let released = NaN;
    await lock(`${prefix}:${name}`, async () => {
      granted = exactNow();
      await sleep(holdMs);
      released = exactNow();
    });
    if (Number.isNaN(released)) throw new Error(`${libraryName} returned before the work was done`);
    calls.push([requested, granted, released, exactNow(), name]);
  };
  const caller = async (): Promise<void> => {
    do await call(nextName());
    while (exactNow() < endMs);
  };
  await Promise.all(Array.from({ length: spread.callers }, caller));
  const { user, system } = process.cpuUsage(cpuBefore);
  // Node queues the entry of a collection in one turn of the event loop, and delivers it in the next.
  await nextTurn();
  await nextTurn();
  collections.disconnect();
  return { calls, cpuMicros: user + system, longestGcMs };
}

/** A waiter dies at a random moment between its call and its callback. The store may already have granted its request. */
async function crash(lock: Lock, name: string, ms: number, holdMs: number, state: string): Promise<void> {
  const die = (): void => {
    console.log(exactNow());
    process.kill(process.pid, "SIGKILL");
  };
  const dueMs = performance.now() + ms;
  let isWaiting = false;
  const observed: Lock = (_, work) => {
    isWaiting = true;
    return lock(name, () => {
      isWaiting = false;
      if (state === "holding" && performance.now() >= dueMs) die();
      return work();
    });
  };
  const dieWhileWaiting = async (): Promise<void> => {
    await sleep(ms);
    for (;;) {
      await sleep(Math.random() * CRASH_SPREAD_MS);
      if (isWaiting) die();
    }
  };
  await Promise.all([run(observed, name, Infinity, holdMs), state === "waiting" && dieWhileWaiting()]);
}

/** Resolves to the function that releases. */
async function acquire(lock: Lock, name: string): Promise<() => Promise<unknown>> {
  const [granted, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const holder = lock(name, () => (granted.resolve(), finished.promise));
  await granted.promise;
  return () => (finished.resolve(), holder);
}

const opened: Record<string, Lock> = {};
let release = async (): Promise<unknown> => undefined;
for await (const line of createInterface({ input: process.stdin })) {
  const [verb = "", url = "", name = "", ms, holdMs, settings = "{}", callers, names, seed = ""] = line.split(" ");
  const lock = (opened[`${url} ${settings}`] ??= await open(url, JSON.parse(settings) as Settings));
  if (verb === "acquire") release = await acquire(lock, name);
  if (verb === "release") await release();
  if (verb.startsWith("crash-")) await crash(lock, name, Number(ms), Number(holdMs), verb.slice("crash-".length));
  let answer = {};
  if (verb === "run") answer = await run(lock, name, Number(ms), Number(holdMs));
  if (verb === "many-names") {
    const spread = { callers: Number(callers), names: Number(names), seed };
    answer = await runManyNames(lock, name, Number(ms), Number(holdMs), spread);
  }
  console.log(JSON.stringify(answer));
}
process.exit(0);
