/** How cost grows with ten times the load, and how many round trips bulk operations take. */
import { interleave, median, rounded, type Table } from "./harness.ts";
import { PREVIOUS } from "./libraries/index.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import type { Result } from "./scale-program.ts";
import { startStore, type Store } from "./store.ts";

const ENGINES = ["sqlite", "redis", "redlock", "postgres", "mysql", "zookeeper"];
const LATENCY_MS = 20;
const ROUNDS = 3;

interface Side {
  readonly program: Program;
  readonly store: Store;
}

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
  const cpuMs = async (size: number, runs: number): Promise<number> => {
    let ms = -store.cpuMs();
    for (let run = 0; run < runs; run++) {
      const result = await program.ask<Result>(workload, store.url, size, clients);
      if (!isServerOnly) ms += result.cpuMs;
    }
    return (ms + store.cpuMs()) / runs;
  };
  // A cold small run would flatter the ratio.
  await cpuMs(count, 2);
  const ratios: number[] = [];
  for (let beforeMs = await cpuMs(count, 2); ratios.length < ROUNDS;) {
    const largeMs = await cpuMs(10 * count, 1);
    const afterMs = await cpuMs(count, 2);
    ratios.push((2 * largeMs) / (beforeMs + afterMs));
    beforeMs = afterMs;
  }
  return median(ratios);
}

async function roundTrips({ program, store }: Side, workload: string, count: number): Promise<number> {
  await program.ask(workload, store.distantUrl, 20);
  const [results = []] = await interleave([count], ROUNDS, () =>
    program.ask<Result>(workload, store.distantUrl, count),
  );
  return median(results.map(({ value }) => value)) / LATENCY_MS;
}

async function heapPerWaiter({ program, store }: Side): Promise<number> {
  return (await program.ask<Result>("heap", store.url, 2_000)).value;
}

const ROWS: [title: string, engines: RegExp, measure: (side: Side) => Promise<number>][] = [
  // Redlock lists only 100 waiters per process, so the client cannot tell when all are queued.
  ["Heap per waiter with 2,000 waiters, kB", /^(?!redlock)/, heapPerWaiter],
  ["CPU time, 1,000 ÷ 100 shared holders", /^(?!redlock)/, (side) => growth(side, "shared", 100, 1)],
  ["The same with three alternating clients", /^(?!redlock)/, (side) => growth(side, "shared", 100, 3)],
  ["`acquireAll` and release of 20 names, round trips", /^(?!sqlite)/, (side) => roundTrips(side, "set", 20)],
  ["`query()` of 200 held names, round trips", /^(?!sqlite)/, (side) => roundTrips(side, "query", 200)],
  ["Server CPU time, 10,000 ÷ 1,000 waiters", /^postgres/, (side) => growth(side, "waiters", 1_000, 1, true)],
];

export async function scale(withPrevious: boolean): Promise<Table> {
  const releases = withPrevious ? ["", PREVIOUS] : [""];
  const rows = ROWS.flatMap(([title]) => releases.map((release) => [release || title]));
  for (const engine of ENGINES) {
    const sides = await Promise.all(
      releases.map(async (release) => ({
        store: await startStore(engine, LATENCY_MS),
        program: startProgram(nodeCommand("scale-program.ts", release)),
      })),
    );
    const cells: number[] = [];
    for (const [, engines, measure] of ROWS) {
      cells.push(
        ...(await interleave(sides, 1, async (side) => (engines.test(engine) ? await measure(side) : NaN))).flat(),
      );
    }
    console.error(`${engine}: ${cells.map(rounded).join(" | ")}`);
    for (const [index, cell] of cells.entries()) rows[index]?.push(rounded(cell));
    for (const { program, store } of sides) {
      program.stop();
      await store.stop();
    }
  }
  return [["Measurement", ...ENGINES], ...rows];
}
