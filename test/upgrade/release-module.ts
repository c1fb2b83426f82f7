/** Loads an earlier release for one engine. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildRelease, checkOutRelease } from "../../scripts/releases.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";

const SDK = "@aws-sdk/client-dynamodb";

/** Returns the URL of a module that exports the release's `connect`. Its source is ready much sooner than its build. */
export async function releaseModule(commit: string, engine: string, { isBuilt = true } = {}): Promise<string> {
  const root = isBuilt ? await buildRelease(commit) : await checkOutRelease(commit);
  const urlOf = (entry) => pathToFileURL(join(root, isBuilt ? `dist/${entry}.js` : `src/${entry}.ts`)).href;
  if (engine !== "dynamodb" || existsSync(join(root, "src/engines/dynamodb"))) return urlOf("index");

  // Before DynamoDB had an engine, programs copied this example. Its registration is cut off, because every copy of
  // Holdfast in a process shares the registry, and the current engine would be replaced too.
  const [backend] = readFileSync(join(root, "examples/dynamodb-backend.ts"), "utf8").split(/^registerEngine\(/m);
  const imports = { holdfast: urlOf("index"), "holdfast/engine": urlOf("core/index"), [SDK]: import.meta.resolve(SDK) };
  const program = `${backend}
    import * as holdfast from "holdfast";
    export function connect(url, options) {
      const { host, searchParams } = new URL(url);
      return holdfast.connect(recordEngine(dynamodbBackend(host, Object.fromEntries(searchParams))), options);
    }`;
  const file = join((await temporaryDirectory("release")).path, "dynamodb.mts");
  writeFileSync(
    file,
    program.replaceAll(/(?<=from ")[^"]+/g, (name) => imports[name] ?? name),
  );
  return pathToFileURL(file).href;
}
