/** Every example in the documentation compiles. examples-long.test.ts runs them. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { allExamples, asProgram, ROOT } from "./examples.ts";

test("every example compiles in strict mode", (t) => {
  const examples = allExamples().filter(({ language, treatment }) => language === "ts" && treatment !== "text only");
  assert.ok(examples.length > 0);
  mkdirSync(join(ROOT, ".examples"), { recursive: true });
  const directory = mkdtempSync(join(ROOT, ".examples", "compile-"));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const files = examples.map(({ where, code }) => {
    const file = join(directory, `${where.replaceAll(/[^a-z0-9]+/gi, "-")}.ts`);
    writeFileSync(file, asProgram(code));
    return file;
  });
  const config = {
    extends: join(ROOT, "tsconfig.json"),
    compilerOptions: { noUnusedLocals: false, noUnusedParameters: false, rewriteRelativeImportExtensions: false },
    files,
    include: [],
  };
  writeFileSync(join(directory, "tsconfig.json"), JSON.stringify(config));
  const { status, stdout } = spawnSync(join(ROOT, "node_modules/.bin/tsc"), ["-p", directory], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});
