/** Compiles `engine-kit` for its own package, and adds a copy to `holdfast/testing` for the deprecated exports there. */
import { spawnSync } from "node:child_process";
import { appendFileSync, cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { entryPoints } from "./entry-points.ts";

const TARGET = "engine-kit/dist";
const EMBEDDED = "dist/testing/kit";

/** The entry point that has what a module of the source exports. */
function entryFor(module: string): string {
  const [folder = "", ...rest] = module.split("/");
  if (rest.length === 0) return "holdfast";
  if (["core", "runtime"].includes(folder)) return "holdfast/engine";
  if (["fence", "testing", "thread"].includes(folder)) return `holdfast/${folder}`;
  throw new Error(`engine-kit imports src/${module}, which no entry point of the package exports`);
}

/** The file of `dist` that still has the exports of a module after bundling. */
function bundledModuleFor(module: string): string {
  if (module.startsWith("testing/")) return module;
  const name = entryFor(module);
  return entryPoints().find((entry) => entry.name === name)?.module ?? module;
}

/** Copies the compiled kit. `resolve` maps an import of `${up}src/${module}` to its new specifier. */
function copyKit(from: string, to: string, resolve: (module: string, up: string) => string): void {
  cpSync(from, to, { recursive: true });
  for (const name of globSync("**/*.{js,d.ts}", { cwd: to })) {
    const path = join(to, name);
    const text = readFileSync(path, "utf8")
      .replaceAll(/"((?:\.\.\/)+)src\/([^"]+)\.[jt]s"/g, (_, up: string, module: string) => `"${resolve(module, up)}"`)
      .replaceAll(/((?:from|import\() ?"\.[^"]*)\.ts"/g, '$1.js"');
    writeFileSync(path, text);
  }
}

/** Must run after `src` is compiled and before the CommonJS copy is made. */
export function buildEngineKit(): void {
  rmSync(TARGET, { recursive: true, force: true });
  const folder = mkdtempSync(join(tmpdir(), "holdfast-kit-"));
  try {
    // `npm run types` checks the kit, and a check here would repeat that of `src` too.
    const options = ["-p", "engine-kit/tsconfig.json", "--noCheck", "--outDir", folder];
    const compiler = spawnSync(process.execPath, ["node_modules/typescript/bin/tsc", ...options], { stdio: "inherit" });
    if (compiler.status !== 0) process.exit(compiler.status ?? 1);
    copyKit(join(folder, "engine-kit"), TARGET, entryFor);
    copyKit(join(folder, "engine-kit"), EMBEDDED, (module, up) => `../${up}${bundledModuleFor(module)}.js`);
  } finally {
    rmSync(folder, { recursive: true });
  }
  for (const extension of ["js", "d.ts"]) {
    rmSync(join(TARGET, `deprecated.${extension}`));
    appendFileSync(`dist/testing/index.${extension}`, 'export * from "./kit/deprecated.js";\n');
  }
}
