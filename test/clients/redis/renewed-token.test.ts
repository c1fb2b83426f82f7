/**
 * An application's client that renews an expiring token. Azure closes a connection whose token has expired
 * (learn.microsoft.com/azure/redis/entra-for-authentication), and its sample for ioredis only calls `auth()`
 * (Azure/azure-sdk-for-js, sdk/identity/identity/samples/AzureCacheForRedis/ioredis.md).
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Cluster, Redis } from "ioredis";
import { createClient } from "redis";
import { createClient as createClient5 } from "redis5";
import { eventually } from "../../../engine-kit/expect.ts";
import { redis } from "../../../src/engines/redis/index.ts";
import { connect } from "../../../src/index.ts";
import { oneNodeCluster, server } from "../../engines/redis/stage.ts";

const LOGIN = { username: "app", password: "first" };
const addUser = (store) => store.command("ACL", "SETUSER", "app", "on", ">first", ">second", "~*", "&*", "+@all");

async function closeConnections(store, exceptId) {
  for (const [, id] of String(await store.command("CLIENT", "LIST")).matchAll(/^id=(\d+) .* user=app /gm))
    if (id !== String(exceptId)) await store.command("CLIENT", "KILL", "ID", id);
}

const IOREDIS = {
  "one server": [server, (port) => new Redis({ host: "127.0.0.1", port, ...LOGIN })],
  "a Cluster": [oneNodeCluster, (port) => new Cluster([{ host: "127.0.0.1", port }], { redisOptions: { ...LOGIN } })],
};

for (const [name, [start, open]] of Object.entries(IOREDIS)) {
  test(`ioredis, ${name}: after auth(), the error names a remedy that works`, async (t) => {
    const store = await start(t);
    await addUser(store);
    const client = open(store.port).on("error", () => {});
    t.after(() => client.disconnect());
    const locks = await connect(redis({ client }), { storeWaitMs: 1_000 });
    t.after(() => locks.close());
    const [node] = client.nodes?.() ?? [client];
    await node.auth("app", "second");
    await store.command("ACL", "SETUSER", "app", "<first");
    await closeConnections(store, await node.client("ID"));
    await assert.rejects(locks.acquire("a"), /WRONGPASS.*options\.password/);
    node.options.password = "second";
    await locks.request("a", { storeWaitMs: 30_000 }, () => {});
    await locks.close();
  });
}

for (const [name, create] of Object.entries({ "redis 6": createClient, "redis 5": createClient5 })) {
  test(`${name}: a streaming provider renews the token, and keeps no subscription of an ended connection`, async (t) => {
    const store = await server(t);
    await addUser(store);
    // Like @redis/entraid, which renews its token for as long as it has a subscriber.
    const listeners = new Set();
    let login = LOGIN;
    const credentialsProvider = {
      type: "streaming-credentials-provider",
      subscribe: async (listener) => (listeners.add(listener), [login, { dispose: () => listeners.delete(listener) }]),
      onReAuthenticationError: assert.ifError,
    };
    const client = await create({ socket: { host: "127.0.0.1", port: store.port }, credentialsProvider }).connect();
    t.after(() => client.destroy());
    client.on("error", () => {});
    const locks = await connect(redis({ client }));
    await locks.request("a", () => {});
    login = { ...LOGIN, password: "second" };
    await store.command("ACL", "SETUSER", "app", "<first");
    await closeConnections(store, await client.clientId());
    await locks.request("a", () => {});
    assert.ok(listeners.size > 1);
    await locks.close();
    await eventually(10_000, "only the application's subscription", async () => listeners.size === 1);
  });
}
