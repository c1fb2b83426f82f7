/** `node test/upgrade/write-dynamodb-fixture.ts COMMIT` saves the items that the release writes. */
import { writeFileSync } from "node:fs";
import { startDynalite } from "../../servers/dynamodb.ts";
import { recordFixture } from "./record-fixture.ts";

const [commit] = process.argv.slice(2);
const server = await startDynalite();
const fixture = await recordFixture(commit, server.url, async () => (await server.call("Scan")).Items);
writeFileSync(new URL(`fixtures/dynamodb-${commit}.json`, import.meta.url), `${JSON.stringify(fixture, null, 2)}\n`);
await server.stop();
