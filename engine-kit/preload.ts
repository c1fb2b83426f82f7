/** Loads `Subject.preload`. */
import { fileURLToPath } from "node:url";

/** Uses `require`, because the CommonJS build cannot contain `import()`: Jest rejects it. */
export function preload(module: URL | string | undefined): void {
  if (module !== undefined) process.getBuiltinModule("node:module").createRequire(module)(fileURLToPath(module));
}
