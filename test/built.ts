/** What `npm run check` has built just before the tests: they then run what users get, which also starts faster than its source. */
import { join } from "node:path";

export const BUILT = process.env["HOLDFAST_BUILT"] === "1";

/** The packed package, if there is one already. */
export const TARBALL = process.env["HOLDFAST_TARBALL"];

/** The program `holdfast`. */
export const MAIN = join(import.meta.dirname, "..", BUILT ? "dist/cli/main.cjs" : "src/cli/main.ts");
