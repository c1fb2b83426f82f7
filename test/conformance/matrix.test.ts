/**
 * Checks that the conformance matrix is complete: every registered engine is tested, and each either passes or rejects
 * every guarantee, option and API area. `subjects/NAME.ts` defines an engine's subject, and `NAME.test.ts` runs the kit
 * on it.
 */
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { OPTIONS, PROMISES, SURFACE } from "../../engine-kit/case.ts";
import { CASES } from "../../engine-kit/cases/index.ts";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { HOOKS } from "../../engine-kit/subject.ts";
import { ENGINES, subjectsOf } from "./extent.ts";

const HERE = import.meta.dirname;
const FOLDERS = join(HERE, "../../src/engines");

const folders = readdirSync(FOLDERS, { withFileTypes: true }).filter((each) => each.isDirectory());
const inRegistry = folders.map((each) => each.name).filter((name) => ENGINES.includes(name));

test("every registered engine has a directory", () => {
  assert.deepEqual(inRegistry.sort(), [...ENGINES].sort());
});

for (const engine of ENGINES) {
  test(`${engine}: has a conformance test`, async () => {
    const subjects = await subjectsOf(engine);
    assert.ok(subjects.length > 0);
    assert.ok(subjects.every((each) => each.traits.engine === engine));
    const program = readFileSync(join(HERE, `${engine}.test.ts`), "utf8");
    assert.match(program, /\bregisterConformance\(/, `${engine}.test.ts does not run the kit`);
    assert.ok(program.includes(`"./subjects/${engine}.ts"`), `${engine}.test.ts does not run its subjects`);
  });

  test(`${engine}: every guarantee, option and API area is tested or rejected`, async () => {
    for (const subject of await subjectsOf(engine)) {
      const cases = conformanceCases(subject);
      const asked = new Set(cases.filter((each) => !each.status.startsWith("not")).map((each) => each.promise));
      const holes = [...PROMISES, ...OPTIONS, ...SURFACE].filter((each) => !asked.has(each));
      assert.deepEqual(holes, [], `${subject.name} is never asked for ${holes.join(", ")}`);
    }
  });

  test(`${engine}: every skipped case has a reason`, async () => {
    for (const subject of await subjectsOf(engine)) {
      const silent = HOOKS.filter((hook) => subject.hooks?.[hook] === undefined && !subject.whyNot?.[hook]);
      assert.deepEqual(silent, [], `${subject.name} has no ${silent.join(", ")} and does not say why`);
      assert.ok(subject.url !== undefined, `${subject.name} cannot be reached from another process`);
    }
  });
}

test("case IDs are unique", () => {
  const ids = CASES.map((each) => each.id);
  assert.equal(new Set(ids).size, ids.length);
});

test("every guarantee has several cases", () => {
  for (const promise of PROMISES.filter((each) => each !== "S3")) {
    const count = CASES.filter((each) => each.id.startsWith(`${promise}/`)).length;
    assert.ok(count >= 2, `${promise} has ${count} case`);
  }
});
