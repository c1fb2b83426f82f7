/** A server that does not report its settings is unavailable, not misconfigured. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { startZooKeeper, ZOOKEEPER_AUTH as auth } from "../../../servers/zookeeper.ts";
import { zookeeper } from "../../../src/engines/zookeeper/index.ts";
import { connect, EngineUnavailableError } from "../../../src/index.ts";

void test("a missing sync limit is reported as an outage, and requested again on the next connect", async () => {
  const server = await startZooKeeper();
  let mute = true;
  // Drops the text responses to four-letter commands, and passes session packets.
  const isText = (bytes: Buffer): boolean => bytes.length > 4 && bytes.readInt32BE(0) > 2 ** 16;
  const filter = (bytes: Buffer): Buffer => (mute && isText(bytes) ? Buffer.alloc(0) : bytes);
  const proxy = await startFaultProxy(server.port, undefined, undefined, () => filter);
  try {
    const options = { auth, servers: proxy.address, sessionTimeoutMs: 4_500 };
    await assert.rejects(connect(zookeeper(options)), EngineUnavailableError);
    const patient = await connect(zookeeper({ ...options, syncLimitMs: 1_000 }));
    await patient.close();
    mute = false;
    const locks = await connect(zookeeper(options));
    await (await locks.acquire("report")).release();
    await locks.close();
  } finally {
    await proxy.close();
    await server.stop();
  }
});
