/**
 * `node test/upgrade/write-markers-fixture.ts COMMIT` saves the recovery markers of that release, from dacad22 on: that
 * of a new store, and the one with which it records a loss.
 */
import { writeFileSync } from "node:fs";
import { MARKER_STORES, ofAnotherServer } from "./marker-stores.ts";
import { releaseModule } from "./release-module.ts";

const [commit] = process.argv.slice(2);
const { connect } = await import(await releaseModule(commit));
const fixture = {};
for (const [engine, { start, read, write }] of Object.entries(MARKER_STORES)) {
  const server = await start();
  const markerAfterConnecting = async () => {
    await (await connect(server.url)).close();
    return await read(server);
  };
  const intact = await markerAfterConnecting();
  await write(server, ofAnotherServer(intact));
  fixture[engine] = { intact, afterLoss: await markerAfterConnecting(), writtenAtMs: Date.now() };
  await server.stop();
}
writeFileSync(new URL(`fixtures/markers-${commit}.json`, import.meta.url), `${JSON.stringify(fixture, null, 2)}\n`);
