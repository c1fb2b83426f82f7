/** Compiles `engine-kit` to `engine-kit/dist`. What it takes from `src` comes from the package `holdfast` there. */
import { spawnSync } from "node:child_process";
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const TARGET = "engine-kit/dist";

/** The entry point that has what a module of the source exports. */
function entryFor(module: string): string {
  const [folder = "", ...rest] = module.split("/");
  if (rest.length === 0) return "holdfast";
  if (["core", "runtime"].includes(folder)) return "holdfast/engine";
  if (["testing", "thread"].includes(folder)) return `holdfast/${folder}`;
  throw new Error(`engine-kit imports src/${module}, which no entry point of the package exports`);
}

export function buildEngineKit(): void {
  rmSync(TARGET, { recursive: true, force: true });
  const folder = mkdtempSync(join(tmpdir(), "holdfast-kit-"));
  try {
    const options = ["-p", "engine-kit/tsconfig.json", "--outDir", folder];
    const compiler = spawnSync(process.execPath, ["node_modules/typescript/bin/tsc", ...options], { stdio: "inherit" });
    if (compiler.status !== 0) process.exit(compiler.status ?? 1);
    cpSync(join(folder, "engine-kit"), TARGET, { recursive: true });
  } finally {
    rmSync(folder, { recursive: true });
  }
  for (const name of globSync("**/*.{js,d.ts}", { cwd: TARGET })) {
    const path = join(TARGET, name);
    const text = readFileSync(path, "utf8")
      .replaceAll(/"(?:\.\.\/)+src\/([^"]+)\.[jt]s"/g, (_, module: string) => `"${entryFor(module)}"`)
      .replaceAll(/((?:from|import\() ?"\.[^"]*)\.ts"/g, '$1.js"');
    writeFileSync(path, text);
  }
}
