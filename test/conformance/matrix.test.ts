/**
 * Checks which cases `NAME.test.ts` runs for each registered engine. The gate must cover every guarantee, and a full run
 * also every option and API area. `subjects/NAME.ts` defines an engine's subjects.
 */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { OPTIONS, PROMISES, SURFACE } from "../../engine-kit/case.ts";
import { CASES } from "../../engine-kit/cases/index.ts";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { HOOKS } from "../../engine-kit/subject.ts";
import { IS_FULL_RUN } from "../support/extent.ts";
import { ENGINES, subjectsOf } from "./extent.ts";

const HERE = import.meta.dirname;
const FOLDERS = join(HERE, "../../src/engines");
const AREAS = [...PROMISES, ...OPTIONS, ...SURFACE];
const REQUIRED = [
  "S1/connections",
  "S1/processes",
  "S2/grant-order",
  "S2/after-a-crash",
  "L1/killed-holder",
  "S1/stopped-holder",
  "ttlMs/renewed",
];

/** Loads a test file with a substitute for node:test, and returns its suites and the cases that it does not skip. */
async function registeredBy(t, file) {
  const [suites, ids] = [[], []];
  const runner = {
    before() {},
    after() {},
    describe(name, _, body) {
      suites.push(name);
      body();
    },
    test(name, { skip }) {
      // A backend's cases decide only once they have connected whether they apply.
      if (!skip && !name.includes("/backend-")) ids.push(name.split(":")[0]);
    },
  };
  const load = process.getBuiltinModule.bind(process);
  t.mock.method(process, "getBuiltinModule", (id) => (id === "node:test" ? runner : load(id)));
  // The file reports its omissions when it runs.
  t.mock.method(console, "log", () => {});
  await import(file);
  return { suites, ids };
}

const folders = readdirSync(FOLDERS, { withFileTypes: true }).filter((each) => each.isDirectory());
const inRegistry = folders.map((each) => each.name).filter((name) => ENGINES.includes(name));

test("every registered engine has a directory", () => {
  assert.deepEqual(inRegistry.sort(), [...ENGINES].sort());
});

for (const engine of ENGINES) {
  const scope = IS_FULL_RUN ? "guarantee, option and API area" : "guarantee";
  test(`${engine}: this run tests every ${scope}, with killed and paused holders`, async (t) => {
    const { suites, ids } = await registeredBy(t, `./${engine}.test.ts`);
    const [subject] = await subjectsOf(engine);
    assert.equal(subject.traits.engine, engine);
    assert.ok(suites[0]?.startsWith(`conformance of ${subject.name} (`), `it runs ${suites[0]}`);
    const isUntested = (area) => !ids.some((id) => id.startsWith(`${area}/`));
    assert.deepEqual((IS_FULL_RUN ? AREAS : PROMISES).filter(isUntested), []);
    const untested = AREAS.filter(isUntested).join(", ") || "none";
    t.diagnostic(`${new Set(ids).size} general cases run on ${engine}; areas without a case: ${untested}`);
    assert.deepEqual(
      REQUIRED.filter((id) => !ids.includes(id)),
      [],
    );
  });

  test(`${engine}: each subject has an applicable case for every guarantee, option and API area`, async () => {
    for (const subject of await subjectsOf(engine)) {
      const cases = conformanceCases(subject);
      const asked = new Set(cases.filter((each) => !each.status.startsWith("not")).map((each) => each.promise));
      const holes = AREAS.filter((each) => !asked.has(each));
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
