/** Compares the recorded declarations of a release with those of the installed package, in one run of the compiler. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ROOT } from "../consumers/packed.ts";
import { AMENDMENTS } from "./type-differences.ts";

/** For generic types whose constraint rejects `string`. */
const TYPE_ARGUMENTS = { OptionValues: "{}" };

/** Removes what would make two copies of one declaration incompatible. */
const structural = (text) =>
  text.replaceAll(/^ +(#private|private \w+);\n/gm, "").replaceAll("unique symbol", "symbol");

/**
 * Returns the compiler's message for each failed check. The checks are:
 *
 * - `use NAME`: the new function, constructor or constant can replace the old one;
 * - `read NAME` or `read NAME.MEMBER`: a new value has the old type;
 * - `call NAME.MEMBER`: a method accepts its old arguments, which `read` misses because methods are bivariant;
 * - `supply NAME`: a value written for the old type has the new one.
 */
export function typeBreaks(cwd, release, released): Map<string, string> {
  let declarations = readFileSync(join(import.meta.dirname, `fixtures/types-${release}.txt`), "utf8");
  for (const [from, to] of AMENDMENTS[release] ?? []) declarations = declarations.replace(from, to);
  for (const section of declarations.split("// file: ").slice(1)) {
    const [name, ...lines] = section.split("\n");
    const path = join(cwd, release, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, structural(lines.join("\n")));
  }
  for (const file of globSync("node_modules/holdfast/dist/**/*.d.ts", { cwd }))
    writeFileSync(join(cwd, file), structural(readFileSync(join(cwd, file), "utf8")));

  const lines = [
    "type Assign<From extends To, To> = From; type Args<F> = F extends (...args: infer A) => unknown ? A : never;",
  ];
  const checks = new Map();
  for (const [n, { entry, kind, name, generics, members }] of released.entries()) {
    lines.push(`import type { ${name} as New${n} } from "${entry}";`);
    lines.push(`import type { ${name} as Old${n} } from "./${release}/${entry}.js";`);
    const check = (label, from, to) => checks.set(lines.push(`type C${lines.length} = Assign<${from}, ${to}>;`), label);
    const shown = entry === "holdfast/redlock" ? `redlock.${name}` : name;
    const isValue = kind !== "type" && kind !== "interface";
    if (isValue) check(`use ${shown}`, `typeof New${n}`, `typeof Old${n}`);
    if (isValue && kind !== "class") continue;
    const parameters = generics
      ? `<${Array(generics)
          .fill(TYPE_ARGUMENTS[name] ?? "string")
          .join()}>`
      : "";
    const [current, old] = [`New${n}${parameters}`, `Old${n}${parameters}`];
    if (!isValue) check(`supply ${shown}`, old, current);
    if (members.length === 0) check(`read ${shown}`, current, old);
    for (const member of members.filter((each) => !each.startsWith("."))) {
      const [now, then] = [`${current}["${member}"]`, `${old}["${member}"]`];
      check(`read ${shown}.${member}`, now, then);
      check(`call ${shown}.${member}`, `Args<${then}>`, `Args<${now}>`);
    }
  }

  writeFileSync(join(cwd, "compatible.mts"), lines.join("\n"));
  const flags =
    "--noEmit --singleThreaded --strict --skipLibCheck --module nodenext --target esnext --types node compatible.mts";
  const compiler = [join(ROOT, "node_modules/typescript/bin/tsc"), ...flags.split(" ")];
  const { status, stdout, stderr } = spawnSync(process.execPath, compiler, {
    cwd,
    encoding: "utf8",
    maxBuffer: 2 ** 26,
  });
  assert.ok(status === 0 || stdout !== "", stderr);
  const errors = stdout
    .replaceAll(/import\([^)]*\)\./g, "")
    .split(/^(?=\S)/m)
    .filter(Boolean);
  return new Map(
    errors.map((error) => [checks.get(Number(/^compatible\.mts\((\d+)/.exec(error)?.[1])) ?? error, error]),
  );
}
