/** Flags that reduce the CPU time of test processes. Tests also pass without them, as in `node FILE.test.ts`. */
import { join } from "node:path";

/** The preloaded modules depend on how this major version implements `node:test` and module hooks. */
const TUNED_VERSION = "v24.";
const PRELOADS = ["resolve-source.ts", "track-tests.ts"];

export const NODE_FLAGS: readonly string[] = process.version.startsWith(TUNED_VERSION)
  ? [
      // By default the young generation starts small, and loading the modules alone takes many collections.
      "--min-semi-space-size=16",
      ...PRELOADS.map((name) => `--require=${join(import.meta.dirname, name)}`),
    ]
  : [];
