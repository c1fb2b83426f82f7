/** `npm run mutants` must neither lose source files nor count a failure that no mutant caused. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { AREAS, sourceFiles, testFiles } from "../../scripts/mutants/areas.ts";
import { applyEdits } from "../../scripts/mutants/mutant.ts";
import { scriptEdits } from "../../scripts/mutants/script-edits.ts";
import { searchAlone, searchFile } from "../../scripts/mutants/search.ts";

const ROOT = join(import.meta.dirname, "../..");

test("every area has source files and tests", () => {
  for (const area of Object.values(AREAS))
    assert.ok(sourceFiles(ROOT, area).length > 0 && testFiles(ROOT, area).length > 0);
});

test("comments, strings and assignments are not mutated", () => {
  const mutants = (name, source) => scriptEdits(name, source).map((edit) => applyEdits(source, [edit]));
  assert.deepEqual(mutants("a.lua", "x = a == 'b or c' -- d + e"), ["x = a ~= 'b or c' -- d + e"]);
  assert.deepEqual(mutants("a.sql", "UPDATE t SET a = 1 WHERE b = 2"), ["UPDATE t SET a = 1 WHERE b <> 2"]);
});

for (const [what, fails, expected] of [
  ["two mutants", ({ mutants }) => mutants.includes("b") || mutants.includes("e"), ["b", "e"]],
  ["a mutant, but only in the whole file", ({ mutants, target }) => mutants.includes("d") && !target.test, ["d"]],
  ["a combination of mutants", ({ mutants }) => mutants.includes("a") && mutants.includes("e"), []],
  ["chance", ({ runs }) => runs === 1, []],
  ["load during the search", ({ runs }) => runs !== 2 && runs <= 6, []],
  ["load until the confirmation", ({ runs }) => runs !== 2 && runs <= 5, []],
  ["the original code", () => true, [undefined]],
] as const) {
  test(`a failure that is caused by ${what}`, async () =>
    assert.deepEqual(await mutantsFound(searchFile(runnerThat(fails), "file", ["a", "b", "c", "d", "e"])), expected));
}

for (const [what, fails, expected] of [
  ["the mutant", ({ mutants }) => mutants.length > 0, ["a"]],
  ["the mutant, but only in the whole file", ({ mutants, target }) => mutants.length > 0 && !target.test, ["a"]],
  ["chance", ({ runs }) => runs === 1, []],
  ["the original code", () => true, [undefined]],
] as const) {
  test(`a failure with one mutant that is caused by ${what}`, async () =>
    assert.deepEqual(await mutantsFound(searchAlone(runnerThat(fails), "file", "a")), expected));
}

function runnerThat(fails) {
  let runs = 0;
  return async (target, mutants) => ({
    failure: fails({ target, mutants, runs: ++runs }) ? { file: "file", test: "test" } : undefined,
    longestStepMs: 1,
  });
}

function mutantsFound(search) {
  return Array.fromAsync(search, ({ mutant }) => mutant);
}
