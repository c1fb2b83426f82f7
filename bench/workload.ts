/** What scale-program.ts runs for one line of input. */
import type { connect, LockManager } from "../src/index.ts";

export interface Run {
  readonly locks: LockManager;
  /** One entry per request. The clients alternate. */
  readonly turns: readonly LockManager[];
  /** Unique to the run. */
  readonly name: string;
  readonly url: string;
  readonly connect: typeof connect;
}

/** Resolves to the workload's own measurement, if it has one. */
export type Workload = (run: Run) => Promise<number | void>;
