/** Creating the collections while the server is slow, or other clients create them too. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, within } from "../../../engine-kit/expect.ts";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { mongodbUrl, startMongodb } from "../../../servers/mongodb.ts";
import { assertSameLocks, manager } from "./clients.ts";

let server;
before(async () => {
  server = await startMongodb();
});
after(() => server?.stop());

async function countCreations(appName) {
  const { inprog } = await server.command({ currentOp: 1, "command.createIndexes": "holdfast", appName }, "admin");
  return inprog.length;
}

test("each of several first connections sends one command while the server creates files", async (t) => {
  const setPause = (mode) =>
    server.command({ configureFailPoint: "hangBeforeCreateIndexesCollectionCreate", mode }, "admin");
  await setPause("alwaysOn");
  const url = `${server.adminUrl}&database=slow&appName=slow&connectTimeoutMs=60000`;
  const connecting = Promise.all([1, 2, 3].map(() => manager(t, url)));
  try {
    await eventually(30_000, "three creations", async () => (await countCreations("slow")) >= 3);
    await sleep(3_000);
    assert.equal(await countCreations("slow"), 3);
  } finally {
    await setPause("off");
    await connecting;
  }
  const { cursor } = await server.command({ listIndexes: "holdfast" }, "slow");
  assert.deepEqual(cursor.firstBatch.map(({ name }) => name).sort(), ["_id_", "busy", "expiry"]);
  const [first, , last] = await connecting;
  await assertSameLocks(first, last);
});

test("if the collection exists, a lost reply delays a connection far less than its timeout", async (t) => {
  await manager(t, server.url);
  const relay = await startFaultProxy(server.port);
  t.after(() => relay.close());
  let replies = 0;
  relay.set({ lose: (bytes) => bytes.includes("numIndexesBefore") && replies++ === 0 });
  await within(60_000, "connecting", manager(t, `${mongodbUrl([relay])}?connectTimeoutMs=90000`));
  assert.ok(replies > 1);
});

test("connecting outlasts a createIndexes that the server twice leaves waiting", async (t) => {
  await manager(t, server.url);
  const data = { failCommands: ["createIndexes"], appName: "stuck", blockConnection: true, blockTimeMS: 60_000 };
  await server.command({ configureFailPoint: "failCommand", mode: { times: 2 }, data }, "admin");
  await manager(t, `${server.url}?appName=stuck`);
});
