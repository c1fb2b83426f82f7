/** A session must not end with more ephemeral paths than the servers can read back (ZOOKEEPER-4306). */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { startZooKeeper, type ZooKeeperServer } from "../../../servers/zookeeper.ts";
import { ZooKeeper, type ZooKeeperError } from "../../../src/clients/zookeeper/index.ts";

const NAME = "x".repeat(1_000);
/** Half of the server's packet limit. */
const LIMIT_BYTES = 524_287;

let server: ZooKeeperServer;
before(async () => void (server = await startZooKeeper({ anonymous: true })));
after(() => server.stop());

test("incident 89: too many ephemeral nodes are refused, and the server survives the end of the session", async () => {
  const zk = await ZooKeeper.connect(server.address);
  const creates = Array.from({ length: 3_000 }, (_, n) => zk.create(`/${NAME}${n}`, "", { mode: "ephemeral" }));
  const results = await Promise.allSettled(creates);
  const created = results.filter(({ status }) => status === "fulfilled").length;
  assert.ok(created > 400 && created * NAME.length < LIMIT_BYTES, `${created} were created`);
  for (const result of results) {
    if (result.status === "rejected") assert.equal((result.reason as ZooKeeperError).code, "SESSION_FULL");
  }
  const parts = [{ kind: "create", path: `/${NAME}`, mode: "ephemeral" }] as const;
  await assert.rejects(zk.multi(parts), { code: "SESSION_FULL" });
  await zk.create("/persistent"); // not counted
  await zk.close();
  await server.restart();
  const next = await ZooKeeper.connect(server.address);
  assert.notEqual(await next.exists("/persistent"), null);
  await next.close();
});

test("deleted nodes free their budget, whichever client deleted them", async (t) => {
  const proxy = await startFaultProxy(server.port);
  t.after(() => proxy.close());
  const zk = await ZooKeeper.connect(proxy.address);
  const other = await ZooKeeper.connect(server.address);
  for (let turn = 0; turn < 40; turn++) {
    const created = await Promise.all(
      Array.from({ length: 50 }, () => zk.create(`/${NAME}`, "", { mode: "ephemeral-sequential" })),
    );
    await Promise.all(created.map(({ path }, index) => (index % 2 === 0 ? zk : other).delete(path)));
  }
  const kept = await zk.create("/kept", "", { mode: "ephemeral" });
  proxy.set({ refuse: true }); // otherwise the first client would reconnect and take the session back
  // A client that resumes a session counts its existing nodes.
  const heir = await ZooKeeper.connect(server.address, { session: zk.session });
  assert.equal((await heir.exists(kept.path))?.ephemeralOwner, heir.session.id);
  assert.ok(heir.ephemeralBytesLeft < LIMIT_BYTES);
  await Promise.all([heir.close(), other.close()]);
  proxy.set({ refuse: false });
  await zk.close();
});
