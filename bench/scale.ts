/** How cost grows with ten times the load, and how many round trips bulk operations take. */
import { interleave, rounded, type Table } from "./harness.ts";
import { PREVIOUS } from "./libraries/index.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import { startStore, type Store } from "./store.ts";

const ENGINES = ["sqlite", "redis", "redlock", "postgres", "mysql", "zookeeper"];
const LATENCY_MS = 20;

interface Side {
  readonly program: Program;
  readonly store: Store;
}

async function growth({ program, store }: Side, workload: "shared" | "waiters", count: number): Promise<number> {
  const cpuMs = async (size: number): Promise<number> => {
    const beforeMs = store.cpuMs();
    const result = await program.ask<number>(workload, store.url, size);
    return store.cpuMs() - beforeMs + (workload === "shared" ? result : 0);
  };
  // A cold small run would flatter the ratio.
  const smallMs = Math.min(await cpuMs(count), await cpuMs(count), await cpuMs(count));
  return (await cpuMs(10 * count)) / smallMs;
}

async function roundTrips({ program, store }: Side, workload: string, count: number): Promise<number> {
  await program.ask(workload, store.distantUrl, 20);
  return (await program.ask<number>(workload, store.distantUrl, count)) / LATENCY_MS;
}

const ROWS: [title: string, engines: RegExp, measure: (side: Side) => Promise<number>][] = [
  // Redlock lists only 100 waiters per process, so the client cannot tell when all are queued.
  [
    "Heap per waiter with 2,000 waiters, kB",
    /^(?!redlock)/,
    ({ program, store }) => program.ask("waiters", store.url, 2_000),
  ],
  ["CPU time, 1,000 ÷ 100 shared holders", /^(?!redlock)/, (side) => growth(side, "shared", 100)],
  ["`acquireAll` and release of 20 names, round trips", /^(?!sqlite)/, (side) => roundTrips(side, "set", 20)],
  ["`query()` of 200 held names, round trips", /^(?!sqlite)/, (side) => roundTrips(side, "query", 200)],
  ["Server CPU time, 10,000 ÷ 1,000 waiters", /^postgres/, (side) => growth(side, "waiters", 1_000)],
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
