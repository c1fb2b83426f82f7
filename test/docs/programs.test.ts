/** The programs in `examples/` compile, and print the output shown in their final comment. */
import assert from "node:assert/strict";
import { execFile, spawnSync } from "node:child_process";
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { MAIN } from "../built.ts";
import { sample } from "../support/extent.ts";
import { asProgram, ROOT } from "./examples.ts";

const execute = promisify(execFile);
const RUN_TIMEOUT_MS = 60_000;

const programs = globSync("examples/*.{mjs,sh}", { cwd: ROOT }).sort();
mkdirSync(join(ROOT, ".examples"), { recursive: true });
const directory = mkdtempSync(join(ROOT, ".examples", "programs-"));

before(() => {
  for (const program of programs) {
    const text = readFileSync(join(ROOT, program), "utf8");
    const onSource = program.endsWith(".sh")
      ? text.replace('"$(dirname "$0")/../dist/cli/main.cjs"', `'${MAIN}'`)
      : asProgram(text);
    writeFileSync(join(directory, basename(program)), onSource);
  }
});
after(() => rmSync(directory, { recursive: true, force: true }));

test("the example programs compile", () => {
  const config = {
    extends: join(ROOT, "tsconfig.json"),
    compilerOptions: { allowJs: true, checkJs: true, noImplicitAny: false, rewriteRelativeImportExtensions: false },
    files: programs.filter((program) => program.endsWith(".mjs")).map((program) => basename(program)),
    include: [],
  };
  writeFileSync(join(directory, "tsconfig.json"), JSON.stringify(config));
  const compiler = join(ROOT, "node_modules/.bin/tsc");
  const { status, stdout } = spawnSync(compiler, ["-p", join(directory, "tsconfig.json")], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});

void describe("the example programs print their documented output", { concurrency: 2 }, () => {
  for (const program of sample(programs, 3)) {
    void test(program, async () => {
      const [, promised = ""] = readFileSync(join(ROOT, program), "utf8").split(/^(?:\/\/|#) Prints:\n/m);
      const cwd = mkdtempSync(join(directory, "cwd-"));
      const command = program.endsWith(".sh") ? "sh" : process.execPath;
      const { stdout } = await execute(command, [join(directory, basename(program))], { cwd, timeout: RUN_TIMEOUT_MS });
      assert.equal(stdout, promised.replaceAll(/^(?:\/\/|#) /gm, ""));
    });
  }
});

test("examples/README.md lists every program", () => {
  const page = readFileSync(join(ROOT, "examples/README.md"), "utf8");
  assert.deepEqual(
    programs.filter((program) => !page.includes(`(${basename(program)})`)),
    [],
  );
});
