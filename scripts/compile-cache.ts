/** Fills Node's compile cache before many short processes load the same TypeScript. */
import { spawnSync } from "node:child_process";
import { globSync } from "node:fs";
import { pathToFileURL } from "node:url";

/** Modules that are imported only when needed, and programs that tests kill before they can save their own cache. */
const SOURCES = [
  "src/**/*.ts",
  "engine-kit/peer-process.ts",
  "test/{clients,connection,core,engines,faults,integrations,jobs,scenarios,upgrade}/**/*{-program,worker}.ts",
];

/**
 * Strips and compiles `files` and their imports in one process. Otherwise each process would load the type stripper for
 * any uncached module, such as its own test file. No module runs, because the first one to be evaluated ends the
 * process.
 */
export function fillCompileCache(files: readonly string[]): void {
  const modules = [...globSync(SOURCES), ...files].filter((file) => !file.endsWith(".d.ts"));
  const imports = modules.map((file) => `import ${JSON.stringify(pathToFileURL(file).href)};`);
  const input = ['import "data:text/javascript,process.exit()";', ...imports].join("\n");
  spawnSync(process.execPath, ["--input-type=module"], { input, stdio: ["pipe", "ignore", "inherit"] });
}
