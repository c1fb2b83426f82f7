/** Flags that reduce and measure the CPU time of test processes. Tests also pass without them, as in `node FILE.test.ts`. */
import { join } from "node:path";

/** Module hooks differ between major versions. */
const TUNED_VERSION = "v24.";
const IS_TUNED = process.version.startsWith(TUNED_VERSION);

/** For a test that spawns many programs that load `src`. Unlike a fork, they inherit no flag. */
export const SOURCE_FLAGS: readonly string[] = IS_TUNED
  ? [`--require=${join(import.meta.dirname, "resolve-source.ts")}`]
  : [];

export const NODE_FLAGS: readonly string[] = IS_TUNED
  ? [
      // By default the young generation starts small, and loading the modules alone takes many collections.
      "--min-semi-space-size=16",
      // The CPUs are busy with other test files, so helper threads would only add coordination.
      "--single-threaded-gc",
      ...SOURCE_FLAGS,
      `--require=${join(import.meta.dirname, "print-cpu-time.ts")}`,
    ]
  : [];

/** `run` of node:test has no option for the priority, and does not reveal the process. */
export const LOW_PRIORITY = '--import=data:text/javascript,process.getBuiltinModule("node:os").setPriority(19)';

export const UNTRACKED_PROMISES: string = `--import=${import.meta.resolve("./untracked-promises.ts")}`;

export const INJECT_STALLS: string = `--import=${import.meta.resolve("./inject-stalls.ts")}`;
