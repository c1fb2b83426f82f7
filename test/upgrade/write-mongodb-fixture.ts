/** `node test/upgrade/write-mongodb-fixture.ts COMMIT` saves the documents that the release writes. */
import { writeFileSync } from "node:fs";
import { BSON } from "mongodb";
import { startMongodb } from "../../servers/mongodb.ts";
import { recordFixture } from "./record-fixture.ts";

const [commit] = process.argv.slice(2);
const server = await startMongodb({ clock: true });
// The leases do not expire, and only the stored tokens can make new ones increase.
await server.restart(() => server.setClockOffset(70 * 365 * 86_400_000));
const dump = async () => (await server.command({ find: "holdfast" })).cursor.firstBatch;
const text = BSON.EJSON.stringify(await recordFixture(commit, server.url, dump), undefined, 2);
writeFileSync(new URL(`fixtures/mongodb-${commit}.json`, import.meta.url), `${text}\n`);
await server.stop();
