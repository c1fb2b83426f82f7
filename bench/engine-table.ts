/** A table with one column per engine. The previous release runs on a store of its own, in turns with this one. */
import { interleave, rounded, type Table } from "./harness.ts";
import { PREVIOUS } from "./libraries/index.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import { startStore, type Store } from "./store.ts";

const ENGINES = ["sqlite", "redis", "redlock", "postgres", "mysql", "zookeeper"];
const LATENCY_MS = 20;

export interface Side {
  /** Runs scale-program.ts. */
  readonly program: Program;
  readonly store: Store;
  readonly isPrevious: boolean;
}

export type Row = readonly [title: string, engines: RegExp, measure: (side: Side) => Promise<number>];

export async function engineTable(rows: readonly Row[], withPrevious: boolean): Promise<Table> {
  const releases = withPrevious ? ["", PREVIOUS] : [""];
  const table = rows.flatMap(([title]) => releases.map((release) => [release || title]));
  for (const engine of ENGINES) {
    const sides = await Promise.all(
      releases.map(async (release) => ({
        store: await startStore(engine, LATENCY_MS),
        program: startProgram(nodeCommand("scale-program.ts", release)),
        isPrevious: release === PREVIOUS,
      })),
    );
    const cells: number[] = [];
    for (const [, engines, measure] of rows) {
      cells.push(
        ...(await interleave(sides, 1, async (side) => (engines.test(engine) ? await measure(side) : NaN))).flat(),
      );
    }
    console.error(`${engine}: ${cells.map(rounded).join(" | ")}`);
    for (const [index, cell] of cells.entries()) table[index]?.push(rounded(cell));
    for (const { program, store } of sides) {
      program.stop();
      await store.stop();
    }
  }
  return [["Measurement", ...ENGINES], ...table];
}
