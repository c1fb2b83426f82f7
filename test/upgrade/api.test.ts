/** Every export, member and factory option of every release exists in the packed package, with a compatible type. See scripts/record-release.ts. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";
import { before, test } from "node:test";
import { PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { installHoldfast, ROOT } from "../consumers/packed.ts";
import { sample } from "../support/extent.ts";
import { typeBreaks } from "./type-compatibility.ts";
import { AMENDMENTS, KNOWN_DIFFERENCES } from "./type-differences.ts";

const cwd = (await temporaryDirectory("api")).path;
const load = createRequire(join(cwd, "main.js"));
const fixtures = globSync("fixtures/api-*.txt", { cwd: import.meta.dirname });

before(async () => {
  assert.ok(fixtures.length >= 2);
  await installHoldfast(cwd, ["@types/node", "@nestjs/common", "@opentelemetry/api"]);
});

function exportsOf(release) {
  return readFileSync(join(import.meta.dirname, `fixtures/api-${release}.txt`), "utf8")
    .trim()
    .split("\n")
    .slice(1)
    .map((line) => {
      const [entry, kind, name, generics, ...members] = line.split(" ");
      return { entry, kind, name, generics: Number(generics), members };
    });
}

function assertCompiles(program) {
  writeFileSync(join(cwd, "program.mts"), program);
  const flags =
    "--noEmit --singleThreaded --strict --skipLibCheck --module nodenext --target esnext --types node program.mts";
  const compiler = [join(ROOT, "node_modules/typescript/bin/tsc"), ...flags.split(" ")];
  const { status, stdout } = spawnSync(process.execPath, compiler, { cwd, encoding: "utf8" });
  assert.equal(status, 0, stdout);
}

test("mocks, wrappers and exhaustive switch statements written for 2f4b707 compile", () => {
  assertCompiles(readFileSync(join(import.meta.dirname, "fixtures/implementer-2f4b707.txt"), "utf8"));
});

test("no difference is accepted for 2f4b707 or a later release", () => {
  for (const table of [AMENDMENTS, KNOWN_DIFFERENCES]) assert.deepEqual(Object.keys(table), ["a60aa81", "c7df3b7"]);
});

test("the gate reports a new required member and a new variant of a union", (t) => {
  const injections = [
    [/interface LockManager .*\{/, "$& injected(): void;"],
    [/interface QueryResult .*\{/, "$& readonly injected: boolean;"],
    [/type JobResult<T> = /, '$&{ readonly status: "injected" } | '],
    [/type LossReason = /, '$&"injected" | '],
  ];
  for (const file of globSync(join(cwd, "node_modules/holdfast/dist/**/*.d.ts"))) {
    const original = readFileSync(file, "utf8");
    t.after(() => writeFileSync(file, original));
    writeFileSync(
      file,
      injections.reduce((text, [from, to]) => text.replace(from, to), original),
    );
  }
  const breaks = typeBreaks(cwd, "2f4b707", exportsOf("2f4b707"));
  const expected = [
    "supply LockManager",
    "supply QueryResult",
    "read ScheduledJobs.oncePer",
    "read LockLostError.reason",
  ];
  assert.deepEqual(
    expected.filter((check) => !breaks.has(check)),
    [],
  );
});

const older = fixtures
  .map((fixture) => basename(fixture, ".txt").slice(4))
  .filter((release) => release !== PREVIOUS_RELEASE);

for (const release of [PREVIOUS_RELEASE, ...sample(older.sort())]) {
  const released = exportsOf(release);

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
    assertCompiles(lines.join("\n"));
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
