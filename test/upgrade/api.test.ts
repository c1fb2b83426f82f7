/** Every export, member and factory option of every release exists in the packed package, with a compatible type. See scripts/record-release.ts. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";
import { before, test } from "node:test";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { install, pack, ROOT } from "../consumers/packed.ts";
import { typeBreaks } from "./type-compatibility.ts";
import { KNOWN_DIFFERENCES } from "./type-differences.ts";

const cwd = (await temporaryDirectory("api")).path;
const load = createRequire(join(cwd, "main.js"));
const fixtures = globSync("fixtures/api-*.txt", { cwd: import.meta.dirname });

before(async () => {
  assert.ok(fixtures.length >= 2);
  const packed = await pack();
  await install(cwd, [packed.holdfast], ["@types/node", "@nestjs/common", "@opentelemetry/api"]);
  packed.remove();
});

for (const fixture of fixtures) {
  const release = basename(fixture, ".txt").slice(4);
  const released = readFileSync(join(import.meta.dirname, fixture), "utf8")
    .trim()
    .split("\n")
    .slice(1)
    .map((line) => {
      const [entry, kind, name, generics, ...members] = line.split(" ");
      return { entry, kind, name, generics: Number(generics), members };
    });

  test(`the types of ${release} and their members are still declared`, () => {
    const lines = released.flatMap(({ entry, name, generics, members }, n) => [
      `import type { ${name} as T${n} } from "${entry}";`,
      ...members.map((member, m) => {
        const owner = member.startsWith(".")
          ? `(typeof T${n})`
          : `T${n}${generics ? `<${Array(generics).fill("any").join()}>` : ""}`;
        return `type M${n}_${m} = ${owner}["${member.replace(".", "")}"];`;
      }),
    ]);
    writeFileSync(join(cwd, "program.mts"), lines.join("\n"));
    const flags = "--noEmit --strict --skipLibCheck --module nodenext --target esnext --types node program.mts".split(
      " ",
    );
    const { status, stdout } = spawnSync(process.execPath, [join(ROOT, "node_modules/typescript/bin/tsc"), ...flags], {
      cwd,
      encoding: "utf8",
    });
    assert.equal(status, 0, stdout);
  });

  test(`the types of ${release} are compatible, apart from the known differences`, () => {
    const breaks = typeBreaks(cwd, release, released);
    const known = KNOWN_DIFFERENCES[release] ?? [];
    const unexpected = [...breaks].filter(([check]) => !known.includes(check));
    assert.ok(unexpected.length === 0, unexpected.flat().join("\n"));
    assert.deepEqual(
      known.filter((check) => !breaks.has(check)),
      [],
      "these differences no longer exist",
    );
  });

  test(`the values of ${release} are still exported`, () => {
    const missing = released.filter(
      ({ entry, kind, name }) => kind !== "type" && kind !== "interface" && load(entry)[name] === undefined,
    );
    assert.deepEqual(
      missing.map(({ entry, name }) => `${entry} ${name}`),
      [],
    );
  });

  test(`the engine factories still know the options of ${release}`, () => {
    const tables = released.filter(
      ({ entry, name }) =>
        entry === `holdfast/engines/${name.replace(/(Options|Settings)$/, "").toLowerCase()}` && /^[A-Z]/.test(name),
    );
    assert.ok(tables.length >= 6);
    for (const { entry, members } of tables) {
      const isUnknown = (option) => {
        try {
          load(entry)[basename(entry)]({ [option]: 1 });
          return false;
        } catch (error) {
          return error.message.includes("there is no option");
        }
      };
      assert.deepEqual([...members, "neverReleased"].filter(isUnknown), ["neverReleased"], entry);
    }
  });
}
