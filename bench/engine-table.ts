/** A table with one column per engine, for this release only. */
import { rounded, type Table } from "./harness.ts";
import { nodeCommand, type Program, startProgram } from "./program.ts";
import { startStore, type Store } from "./store.ts";

/** The slowest come first, so that the lanes finish together. */
const ENGINES = ["postgres", "redis", "mysql", "redlock", "zookeeper", "sqlite"];
const LATENCY_MS = 20;

export interface Side {
  /** Runs scale-program.ts. */
  readonly program: Program;
  readonly store: Store;
}

export type Row = readonly [title: string, engines: RegExp, measure: (side: Side) => Promise<number>];

/** Measures `lanes` engines at a time. */
export async function engineTable(rows: readonly Row[], lanes: number): Promise<Table> {
  const table = rows.map(([title]) => [title, ...ENGINES.map(() => "")]);
  const queue = ENGINES.entries();
  const work = async (): Promise<void> => {
    for (const [column, engine] of queue) {
      const store = await startStore(engine, { isTimed: false, delayMs: LATENCY_MS });
      const program = startProgram(nodeCommand("scale-program.ts"));
      for (const [index, [, engines, measure]] of rows.entries()) {
        if (engines.test(engine)) table[index]?.splice(column + 1, 1, rounded(await measure({ program, store })));
      }
      program.stop();
      await store.stop();
    }
  };
  await Promise.all(Array.from({ length: lanes }, work));
  return [["Measurement", ...ENGINES], ...table];
}
