/**
 * Joins the library's ES modules into a few chunks, because Node spends more CPU time on resolving and linking a hundred
 * modules than on running them. Every module ends up in exactly one chunk, so all entry points share classes and state.
 */
import { globSync, mkdirSync, readdirSync, rmdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join, posix, relative, sep } from "node:path";
import { build, type Metafile } from "esbuild";
import { bundledPackages, EXTERNAL_PACKAGES } from "./bundled-packages.ts";

/** The worker's program, which is loaded by its path. */
const INTERNAL_ENTRIES = ["thread/lock-thread.js"];
/** Separates what a slim `connect` uses from the chunk of the jobs, whose constants a bundler would otherwise keep. */
const CHUNK_ROOTS = ["core/locks/lock-manager.js", "runtime/node-version.js"];
/** esbuild lists indirect dependencies too. Resolving them takes time, and users' bundlers warn that they have no effect. */
const BARE_CHUNK_IMPORT = /^import "\.[^"]*";\n/gm;
/** Node parses the `exports` of the nearest package.json again for every import, and those of the package are long. */
const CHUNK_MANIFEST = `{ "type": "module", "sideEffects": false }\n`;

const withSlashes = (path: string): string => path.replaceAll(sep, "/");

/** Names a shared chunk after its largest module, such as `runtime-errors.js`, so that stack traces are readable. */
function chunkNames({ outputs }: Metafile, entries: readonly string[]): Map<string, string> {
  const chunks = Object.entries(outputs).filter(([path]) => !entries.includes(path));
  return new Map(
    chunks.map(([path, { inputs, entryPoint }]) => {
      const [largest] = Object.entries(inputs).sort(([, a], [, b]) => b.bytesInOutput - a.bytesInOutput);
      const module = (entryPoint ?? largest?.[0] ?? basename(path)).replace(/^.*node_modules\//, "");
      return [basename(path), module.replaceAll("/", "-")];
    }),
  );
}

/** esbuild renames a class that refers to itself to `_Name` or `Name2`, which would show in stack traces and in `constructor.name`. */
export function restoreClassNames(code: string): string {
  const renamed = [...code.matchAll(/^var (\w+) = class (_\1|\1\d+)\b/gm)];
  return renamed.reduce((text, [, name = "", alias]) => text.replaceAll(new RegExp(`\\b${alias}\\b`, "g"), name), code);
}

/**
 * Replaces the modules in `compiled`. `publicEntries` are paths inside it, and keep their places. Resolves to the
 * directories of the bundled packages.
 */
export async function bundleLibrary(compiled: string, publicEntries: readonly string[]): Promise<string[]> {
  const root = join(process.cwd(), compiled);
  const entries = [...publicEntries, ...INTERNAL_ENTRIES, ...CHUNK_ROOTS];
  const { outputFiles, metafile } = await build({
    absWorkingDir: root,
    entryPoints: entries.map((entry) => `./${entry}`),
    outbase: ".",
    outdir: ".",
    chunkNames: "chunks/[name]-[hash]",
    bundle: true,
    splitting: true,
    format: "esm",
    platform: "node",
    target: "node22",
    external: EXTERNAL_PACKAGES,
    allowOverwrite: true,
    write: false,
    metafile: true,
    logLevel: "warning",
  });

  // On Node.js 22.13, the `exclude` option receives a directory's name instead of its path.
  const isBundled = (path: string): boolean => !withSlashes(path).startsWith("cli/");
  for (const name of globSync("**/*.js", { cwd: root }).filter(isBundled)) rmSync(join(root, name));
  const names = chunkNames(metafile, entries);
  for (const { path, text } of outputFiles) {
    const name = withSlashes(relative(root, path));
    const target = join(root, entries.includes(name) ? name : posix.join("chunks", names.get(basename(name)) ?? ""));
    const code = text
      .replaceAll(BARE_CHUNK_IMPORT, "")
      .replaceAll(/(?<=\/)[\w-]+-[A-Z0-9]{8}\.js(?=")/g, (chunk) => names.get(chunk) ?? chunk);
    mkdirSync(dirname(target), { recursive: true });
    // The flag makes two chunks with one name an error.
    writeFileSync(target, restoreClassNames(code), { flag: "wx" });
  }
  writeFileSync(join(root, "chunks/package.json"), CHUNK_MANIFEST);
  removeEmptyDirectories(root);
  return bundledPackages(metafile, root);
}

function removeEmptyDirectories(directory: string): void {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (entry.isDirectory()) removeEmptyDirectories(join(directory, entry.name));
  }
  if (readdirSync(directory).length === 0) rmdirSync(directory);
}
