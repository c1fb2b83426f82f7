/** What a replica set receives and stores. Only a failover or the TTL monitor would reveal a mistake in either. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { MongoClient } from "mongodb";
import { startMongodbReplicaSet } from "../../../servers/mongodb.ts";
import { mongodb } from "../../../src/engines/mongodb/index.ts";
import { backendOf, change, manager } from "./clients.ts";

const DAY_MS = 86_400_000;

let replicaSet;
let client;
before(async () => {
  replicaSet = await startMongodbReplicaSet({ size: 1 });
  client = new MongoClient(replicaSet.url, { w: 1, monitorCommands: true });
});
after(async () => {
  await client?.close();
  await replicaSet?.stop();
});

async function storedExpiryMs(key: string) {
  return (await client.db().collection("holdfast").findOne({ _id: key })).expiresAt.getTime();
}

test("a swap, a conflict and a read each wait for the journals of a majority", async (t) => {
  const backend = await backendOf(t, { client });
  const concerns = [];
  client.on("commandStarted", ({ command }) => command.findAndModify && concerns.push(command.writeConcern));
  assert.equal((await backend.swap("concern", null, change("1"))).ok, true);
  assert.equal((await backend.swap("concern", null, change("2"))).ok, false);
  assert.equal((await backend.read("concern")).body, "1");
  assert.deepEqual(
    concerns.map(({ w, j }) => ({ w, j })),
    Array.from({ length: 3 }, () => ({ w: "majority", j: true })),
  );
  assert.equal(backend.traits.survivesFailover, true);
});

test("the TTL index deletes a document only after its lease, also after a rival's attempt", async (t) => {
  const [locks, rival] = [await manager(t, mongodb({ client })), await manager(t, replicaSet.url)];
  const leaseEndMs = Date.now() + DAY_MS;
  await locks.acquire("expiry", { ttlMs: DAY_MS });
  assert.equal(await rival.tryAcquire("expiry"), null);
  assert.ok((await storedExpiryMs("lock/expiry")) >= leaseEndMs);
  const { cursor } = await replicaSet.members[0].command({ listIndexes: "holdfast" });
  assert.deepEqual(
    cursor.firstBatch.filter((index) => "expireAfterSeconds" in index).map(({ key }) => key),
    [{ expiresAt: 1 }],
  );
});

test("each swap stores its expiry", async (t) => {
  const backend = await backendOf(t, { client });
  let version = null;
  for (const expiresAtMs of [Date.now() + DAY_MS, Date.now() + 2 * DAY_MS]) {
    ({ version } = await backend.swap("renewed", version, { ...change("1"), expiresAtMs }));
    assert.equal(await storedExpiryMs("renewed"), expiresAtMs);
  }
});
