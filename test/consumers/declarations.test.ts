/** Programs that emit declarations of their own can pass on what the package exports. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { before, test } from "node:test";
import { entryPoints } from "../../scripts/entry-points.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { sample } from "../support/extent.ts";
import { installHoldfast, ROOT } from "./packed.ts";

const FLAGS = "--declaration --strict --skipLibCheck --singleThreaded --module nodenext --lib esnext --types node";

const cwd = (await temporaryDirectory("declarations")).path;
const load = createRequire(join(cwd, "main.js"));
before(() => installHoldfast(cwd, ["@types/node", "@nestjs/common", "@nestjs/core", "@opentelemetry/api"]));

/** Compiles it as an ES module and as CommonJS. */
function assertCompiles(program) {
  const files = ["program.mts", "program.cts"];
  for (const file of files) writeFileSync(join(cwd, file), program);
  const compiler = [join(ROOT, "node_modules/typescript/bin/tsc"), ...FLAGS.split(" "), ...files];
  const { status, stdout } = spawnSync(process.execPath, compiler, { cwd, encoding: "utf8" });
  assert.equal(status, 0, stdout);
}

function passingOn({ name }, n = 0) {
  // Internal exports are not declared. A type that cannot be named is reported on the first line, which is not ignored.
  const values = Object.keys(load(name)).map((key) => `\n// @ts-ignore\n${key}: entry${n}.${key}`);
  return `import * as entry${n} from "${name}"; export const values${n} = { ${values.join()} };`;
}

test("the type of every export can be named", () => assertCompiles(entryPoints().map(passingOn).join("\n")));

// The compiler finds a name only in the entry points that the program imports.
for (const entry of sample(entryPoints()))
  test(`${entry.name} needs no other entry point for that`, () => assertCompiles(passingOn(entry)));
