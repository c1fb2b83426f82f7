/** How cost grows with ten times the load, and how many round trips bulk operations take. */
import { rounds, size } from "./effort.ts";
import type { Row, Side } from "./engine-table.ts";
import { median } from "./harness.ts";
import type { Result } from "./scale-program.ts";

/** More with `--effort`. */
const GROWTH_ROUNDS = 1;
const COUNT_RUNS = 3;

/**
 * The median ratio of CPU time at ten times `count` to that at `count`. Each large run is compared with the small runs before and
 * after it, so that a change in the machine's speed affects both.
 */
async function growth(
  { program, store }: Side,
  workload: string,
  count: number,
  clients: number,
  isServerOnly = false,
): Promise<number> {
  const cpuMs = async (load: number, runs: number): Promise<number> => {
    let ms = -store.cpuMs();
    for (let run = 0; run < runs; run++) {
      const result = await program.ask<Result>(workload, store.url, size(load), clients);
      if (!isServerOnly) ms += result.cpuMs;
    }
    return (ms + store.cpuMs()) / runs;
  };
  // A cold small run would flatter the ratio.
  await cpuMs(count, 2);
  const ratios: number[] = [];
  for (let beforeMs = await cpuMs(count, 2); ratios.length < rounds(GROWTH_ROUNDS);) {
    const largeMs = await cpuMs(10 * count, 1);
    const afterMs = await cpuMs(count, 2);
    ratios.push((2 * largeMs) / (beforeMs + afterMs));
    beforeMs = afterMs;
  }
  return median(ratios);
}

/** The median number of serial round trips of `workload`. */
async function roundTrips(
  { program, store }: Side,
  workload: string,
  count: number,
  runs = COUNT_RUNS,
): Promise<number> {
  const counts: number[] = [];
  while (counts.length < runs) {
    const before = await store.roundTrips();
    await program.ask(workload, store.distantUrl, count);
    counts.push((await store.roundTrips()) - before);
  }
  return median(counts);
}

async function setRoundTrips(side: Side): Promise<number> {
  await side.program.ask("set", side.store.distantUrl, 20);
  return await roundTrips(side, "set", 20);
}

async function queryRoundTrips(side: Side, released: number): Promise<number> {
  const { program, store } = side;
  await program.ask("useNames", store.url, size(released));
  await program.ask("set", store.distantUrl, 1);
  await program.ask("hold", store.url, 200);
  const trips = await roundTrips(side, "query", 200, released === 0 ? COUNT_RUNS : 1);
  await program.ask("hold", store.url, 0);
  return trips;
}

async function heapPerWaiter({ program, store }: Side): Promise<number> {
  return (await program.ask<Result>("heap", store.url, size(2_000))).value;
}

export const SCALE: readonly Row[] = [
  // Redlock lists only 100 waiters per process, so the client cannot tell when all are queued.
  ["Heap per waiter with 2,000 waiters, kB", /^(?!redlock)/, heapPerWaiter],
  ["CPU time, 1,000 ÷ 100 shared holders", /^(?!redlock)/, (side) => growth(side, "shared", 100, 1)],
  ["The same with three alternating clients", /^(?!redlock)/, (side) => growth(side, "shared", 100, 3)],
  ["`acquireAll` and release of 20 names, round trips", /^(?!sqlite)/, setRoundTrips],
  ["`query()` of 200 held names, round trips", /^(?!sqlite)/, (side) => queryRoundTrips(side, 0)],
  ["Server CPU time, 5,000 ÷ 500 waiters", /^postgres/, (side) => growth(side, "waiters", 500, 1, true)],
  ["`query()` after 100,000 released names, round trips", /^red/, (side) => queryRoundTrips(side, 100_000)],
];
