/**
 * A copy of the library as CommonJS, for programs and test runners that cannot `require` an ES module (Jest, older
 * TypeScript). Node itself always takes the ES modules, so there is one copy of each class in a process.
 *
 * The type declarations are there only once, beside the CommonJS copy: an ES module may import them, the reverse is an error in
 * older TypeScript.
 */
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, posix, sep } from "node:path";
import { build } from "esbuild";
import { restoreClassNames } from "./bundle-library.ts";

const FOLDER = "commonjs";

/** `entries`: the modules that users import, as paths inside `compiled`. */
export async function buildCommonJs(compiled: string, entries: readonly string[]): Promise<void> {
  const target = join(compiled, FOLDER);
  const modules = globSync("**/*.js", { cwd: compiled }).filter(
    (name) => !/^cli[/\\]|[/\\]lock-thread\.js$/.test(name),
  );
  await build({
    entryPoints: modules.map((name) => join(compiled, name)),
    outbase: compiled,
    outdir: target,
    format: "cjs",
    platform: "node",
    target: "node22",
    supported: { "dynamic-import": false }, // Jest refuses `import()`
    logLevel: "warning",
    logOverride: { "empty-import-meta": "silent" }, // src/thread does without
  });
  for (const path of modules.map((name) => join(target, name)))
    writeFileSync(path, restoreClassNames(readFileSync(path, "utf8")));
  writeFileSync(join(target, "package.json"), `{ "type": "commonjs" }\n`);
  // Patterns in the `exclude` option require Node.js 22.14.
  const declarations = globSync("**/*.d.ts", { cwd: compiled }).filter(
    (path) => ![FOLDER, "cli"].some((folder) => path.startsWith(folder + sep)),
  );
  // Only the declarations that an entry point reaches are shipped. The set grows while it is iterated.
  const reached = new Set(entries.map((entry) => entry.replace(/\.js$/, ".d.ts")));
  for (const name of reached) {
    mkdirSync(dirname(join(target, name)), { recursive: true });
    // The compiler leaves the names of the source in the declarations: `from "./lease.ts"`.
    const text = readFileSync(join(compiled, name), "utf8");
    writeFileSync(join(target, name), text.replaceAll(/((?:from|import\() ?"\.[^"]*)\.ts"/g, '$1.js"'));
    for (const [, path = ""] of text.matchAll(/(?:from|import\(?) ?"(\.[^"]*)\.[jt]s"/g))
      reached.add(posix.join(name, "..", `${path}.d.ts`));
  }
  for (const name of declarations) rmSync(join(compiled, name));
  for (const entry of entries.map((path) => path.replace(/\.js$/, ""))) {
    // Import paths use forward slashes on every system.
    const types = posix.relative(posix.dirname(`/${entry}`), `/${FOLDER}/${entry}.js`);
    writeFileSync(
      join(compiled, `${entry}.d.ts`),
      `export * from "${types.startsWith(".") ? types : `./${types}`}";\n`,
    );
  }
}
