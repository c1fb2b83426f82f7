/** The records of scheduled jobs, on a server without TTL nodes. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startZooKeeper, ZOOKEEPER_AUTH as auth } from "../../../servers/zookeeper.ts";
import { ZooKeeper } from "../../../src/clients/zookeeper/index.ts";
import { MAX_MARKER_TTL_MS } from "../../../src/core/contract/markers.ts";
import { zookeeperEngine } from "../../../src/engines/zookeeper/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

const client = { clientId: "c", host: "web 1", pid: 7 };
const server = await startZooKeeper();
const zk = await ZooKeeper.connect(server.address, { auth });
after(() => zk.close().then(() => server.stop()));

async function open(t, root) {
  const engine = zookeeperEngine({ servers: server.address, auth, root: `/holdfast/${root}` });
  await engine.open();
  t.after(() => engine.close());
  return engine;
}

const stored = async (root) => (await zk.getChildren(`/holdfast/${root}/~markers`)).children.sort();

test("the test account is confined to its root, and other clients are refused", async () => {
  await assert.rejects(zk.create("/other"), { code: "NO_AUTH" });
  for (const given of [[], [{ scheme: "digest", secret: "app:wrong" }]]) {
    await assert.rejects(zookeeperEngine({ servers: server.address, auth: given }).open(), { code: "CONFIG" });
  }
});

test("the next writer deletes expired markers, but not one that was written again", async (t) => {
  const { markers } = await open(t, "sweep");
  await Promise.all(["a", "b", "replaced"].map((name) => markers.set(name, 200, client)));
  await markers.set("replaced", 600_000, client);
  await markers.set("manual", 200, client);
  await zk.delete("/holdfast/sweep/~markers/manual");
  await markers.set("manual", 600_000, client);
  await sleep(210);
  assert.equal(await markers.get("a"), null);
  await (await open(t, "sweep")).markers.set("c", 600_000, client);
  assert.deepEqual(await stored("sweep"), ["c", "manual", "replaced"]);
});

test("a client whose clock is a day ahead expires nothing", async (t) => {
  await (await open(t, "skew")).markers.set("a", 600_000, client);
  t.mock.method(systemClock, "wallMs", () => Date.now() + 86_400_000);
  const { markers } = await open(t, "skew");
  await markers.set("b", 600_000, client);
  assert.deepEqual((await markers.get("a"))?.client, client);
});

test("a marker survives its client and a restart, is not a lock, and can be deleted", async (t) => {
  const name = "report/é.1 ~";
  const writer = await open(t, "kept");
  assert.equal(await writer.markers.get(name), null);
  await writer.markers.set(name, MAX_MARKER_TTL_MS, client);
  await writer.close();
  await server.restart();
  const reader = await open(t, "kept");
  assert.deepEqual((await reader.markers.get(name))?.client, client);
  assert.deepEqual(await Array.fromAsync(reader.names()), []);
  await reader.markers.delete(name);
  await reader.markers.delete(name);
  assert.equal(await reader.markers.get(name), null);
});
