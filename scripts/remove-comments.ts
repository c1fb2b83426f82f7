/** Removes the comments of the compiled JavaScript. The declarations have the docstrings, and the package would carry them twice more. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";

/** Comments that bundlers read. */
const DIRECTIVE = /\/\*\s*(webpack[A-Z]|turbopack[A-Z]|@vite-|[@#]__PURE__)/;

/** esbuild drops comments only together with white space, which the later steps restore when they print the code. */
export async function removeComments(compiled: string): Promise<void> {
  const modules = globSync("**/*.js", { cwd: compiled }).map((name) => join(compiled, name));
  await build({
    entryPoints: modules.filter((path) => !DIRECTIVE.test(readFileSync(path, "utf8"))),
    outbase: compiled,
    outdir: compiled,
    allowOverwrite: true,
    minifyWhitespace: true,
    logLevel: "warning",
  });
}
