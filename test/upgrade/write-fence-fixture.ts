/** `node test/upgrade/write-fence-fixture.ts COMMIT` saves the marks that the release's fences write. */
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { buildRelease } from "../../scripts/releases.ts";
import { FENCE_STORES, MARKS } from "./fence-stores.ts";

const [commit] = process.argv.slice(2);
// The files have moved between releases, so they are loaded by their entry points.
const require = createRequire(join(await buildRelease(commit), "package.json"));
const [fences, zookeeper] = [require("holdfast/fence"), require("holdfast/zookeeper")];
const fixture = {};
for (const [name, start] of Object.entries(FENCE_STORES)) {
  const store = await start(fences, zookeeper);
  for (const [resource, mark] of Object.entries(MARKS)) await store.enter(resource, mark);
  fixture[name] = await store.dump();
  await store.stop();
}
writeFileSync(new URL(`fixtures/fence-${commit}.json`, import.meta.url), `${JSON.stringify(fixture, null, 2)}\n`);
