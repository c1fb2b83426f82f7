/** The declarations of every entry point, under the oldest compiler that the manual lists. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { entryPoints } from "../../scripts/entry-points.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { installPackage } from "../../servers/npm.ts";
import { installHoldfast } from "./packed.ts";

test("TypeScript 4.9 accepts the declarations without skipLibCheck", async () => {
  const { path } = await temporaryDirectory("typescript");
  const [compiler, nodeTypes] = await Promise.all([
    installPackage("typescript", "4.9.5"),
    installPackage("@types/node", "22.15.3"),
    installHoldfast(path, ["@nestjs/common", "@nestjs/core", "@opentelemetry/api"]),
  ]);
  const ts = createRequire(join(compiler, "main.js"))("typescript");
  const program = ts.createProgram(
    entryPoints().map(({ module }) => join(path, `node_modules/holdfast/dist/commonjs/${module}.d.ts`)),
    {
      strict: true,
      target: ts.ScriptTarget.ES2022,
      lib: ["lib.es2022.d.ts"],
      module: ts.ModuleKind.CommonJS,
      types: ["node"],
      typeRoots: [join(nodeTypes, "node_modules/@types")],
    },
  );
  const own = program.getSourceFiles().filter(({ fileName }) => fileName.includes("/node_modules/holdfast/"));
  const problems = [
    ...program.getOptionsDiagnostics(),
    ...own.flatMap((file) => [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]),
  ];
  assert.ok(own.length > entryPoints().length);
  assert.deepEqual(
    problems.map(({ file, messageText }) => `${file?.fileName}: ${ts.flattenDiagnosticMessageText(messageText, " ")}`),
    [],
  );
});
