/** `node scripts/record-release.ts COMMIT` records a release's exports and declarations for test/upgrade/api.test.ts. */
import { readFileSync, writeFileSync } from "node:fs";
import { join, posix } from "node:path";
import { entryPoints } from "./entry-points.ts";
import { publicInterface, withoutDocs } from "./public-interface.ts";
import { buildRelease } from "./releases.ts";

const [commit] = process.argv.slice(2);
if (commit === undefined) throw new Error("usage: node scripts/record-release.ts COMMIT");

const root = await buildRelease(commit);
const lines = publicInterface(root).entries.flatMap((entry) =>
  entry.exports.map(({ name, code }) => {
    const [, kind = "", generics] = /(function|class|interface|type|const) \w+(?:<([^>]*)>)?/.exec(code) ?? [];
    const body = ["class", "interface"].includes(kind) ? withoutDocs(code) : "";
    const members = [...body.matchAll(/^ {4}(static )?(?:readonly |get )?(?!constructor)(\w+)\??[:(<]/gm)];
    const names = new Set(members.map(([, isStatic, member]) => `${isStatic ? "." : ""}${member}`));
    return [entry.name, kind, name, generics?.split(",").length ?? 0, ...names].join(" ");
  }),
);
const header = "# entry point, kind, name, number of type parameters, members (a leading dot means static)";
writeFileSync(`test/upgrade/fixtures/api-${commit}.txt`, `${[header, ...lines].join("\n")}\n`);

// The declaration files that the entry points reach, without comments. Each begins with a line `// file: PATH`.
const entries = entryPoints(root);
const files = entries.map(({ name, module }) => {
  const target = posix.relative(posix.dirname(name), `dist/${module}.js`);
  return `// file: ${name}.d.ts\nexport * from "./${target}";\n`;
});
const modules = new Set(entries.map(({ module }) => `dist/${module}`));
for (const module of modules) {
  const text = withoutDocs(readFileSync(join(root, `${module}.d.ts`), "utf8")).replace(/^\/\/#.*/m, "");
  for (const [, path = ""] of text.matchAll(/"(\.\.?\/[^"]+)\.[jt]s"/g)) modules.add(posix.join(module, "..", path));
  files.push(`// file: ${module}.d.ts\n${text}`);
}
writeFileSync(`test/upgrade/fixtures/types-${commit}.txt`, files.join(""));
