/** An application closes its own Redis client while a lock manager uses it. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { promisify } from "node:util";
import { Redis } from "ioredis";
import { createClient } from "redis";
import { startRedis } from "../../../servers/redis.ts";
import { redis } from "../../../src/engines/redis/index.ts";
import { connect } from "../../../src/index.ts";
import { eventually, within } from "../../../engine-kit/expect.ts";
import { sample } from "../../support/extent.ts";
import { LIBRARIES, REDIS_4 } from "../redis/clients.ts";
import { failsNaming, finishesInAnyOrder, HANG_MS } from "./orders.ts";

const server = await startRedis({
  privileges: "+select +quit +client|info",
  users: { plain: "on >secret ~* &* +@all -client|info" },
});
const otherHost = await connect(server.url);
after(async () => {
  await otherHost.close();
  await server.stop();
});

const CLOSED = { code: "ENGINE_UNAVAILABLE", message: /the application's (io)?redis client is closed/ };
const quiet = (client) => client.on("error", () => {});
/** Without CLIENT INFO, Holdfast cannot tell which database a duplicate must select. */
const irreplaceable = () => quiet(createClient({ url: server.bareUrl, username: "plain", password: "secret" }));

describe("a shutdown releases the locks and records the job", { concurrency: 5 }, () => {
  for (const library of [...LIBRARIES, REDIS_4]) {
    for (const how of ["quit", "disconnect"]) {
      test(`${library.name}, ${how}`, (t) =>
        finishesInAnyOrder(t, otherHost, async () => {
          const { client, close } = await library.single(server.url);
          return { engine: redis({ client }), closeClient: how === "quit" ? () => client.quit() : close };
        }));
    }
  }
});

test("an ioredis client that is closed while it waits to reconnect is replaced too", (t) =>
  finishesInAnyOrder(t, otherHost, async () => {
    const client = quiet(new Redis(server.url, { retryStrategy: () => 600_000 }));
    const closeClient = async () => {
      client.stream.destroy();
      await once(client, "reconnecting");
      client.disconnect();
    };
    return { engine: redis({ client }), closeClient };
  }));

test("a client that cannot be duplicated is named", (t) =>
  failsNaming(t, CLOSED.message, async () => {
    const client = await irreplaceable().connect();
    return { engine: redis({ client }), closeClient: () => client.destroy() };
  }));

test("a release and a job's record wait for a client that cannot be duplicated to reconnect", async (t) => {
  const client = await irreplaceable().connect();
  const locks = await connect(redis({ client }), { ttlMs: 60_000 });
  t.after(() => locks.close().finally(() => client.destroy()));
  const lock = await locks.acquire("reconnected");
  const options = { period: "30d", retryFailed: true };
  const job = locks.oncePer("reconnected job", options, () => client.destroy());
  await once(client, "end");
  await within(HANG_MS, "the release", lock.release());
  await client.connect();
  assert.equal((await job).status, "ran");
  assert.equal((await otherHost.oncePer("reconnected job", options, () => {})).status, "done");
  await otherHost.request("reconnected", { waitMs: HANG_MS }, () => {});
});

for (const library of sample([...LIBRARIES, REDIS_4], 2)) {
  test(`${library.name}: holders finish in the selected database, and new requests need the client`, async (t) => {
    const { client, close } = await library.single(server.url);
    await client.select(3);
    const locks = await connect(redis({ client }), { ttlMs: 60_000 });
    const observer = await connect(`${server.url}/3`);
    t.after(() => Promise.all([locks.close(), observer.close()]));
    await locks.request("outer", async (lock) => {
      await close();
      await lock.renew();
      await locks.request("inner", async () => assert.equal((await observer.query()).held.length, 2));
    });
    assert.deepEqual((await observer.query()).held, []);
    await assert.rejects(locks.acquire("new"), CLOSED);
    await assert.rejects(locks.tryAcquire("new"), CLOSED);
  });

  test(`${library.name}: commands return to a client that the application reconnects`, async (t) => {
    const { client, close } = await library.single(server.url);
    const locks = await connect(redis({ client }), { ttlMs: 60_000 });
    t.after(() => locks.close());
    t.after(close);
    const lock = await locks.acquire(library.name);
    await close();
    await lock.renew();
    await client.connect();
    await lock.release();
    await locks.request(library.name, () => {});
    const [, id] = /^id=(\d+)/.exec(await (client.call?.("client", "info") ?? client.sendCommand(["client", "info"])));
    await locks.request(library.name, () => {});
    assert.match(String(await server.command("CLIENT", "LIST", "ID", id)), /cmd=eval/);
  });

  test(`${library.name}: a waiter does not outlive its closed client`, async (t) => {
    const { client, close } = await library.single(server.url);
    const locks = await connect(redis({ client }));
    t.after(() => locks.close());
    const name = `busy for ${library.name}`;
    await otherHost.acquire(name);
    const waiting = locks.acquire(name, { ttlMs: 600, storeWaitMs: 1_000 }).catch(Object);
    await eventually(HANG_MS, "the waiter", async () => (await otherHost.query({ name })).pending.length === 1);
    await close();
    assert.equal((await within(HANG_MS, "the rejection", waiting)).code, "ENGINE_UNAVAILABLE");
  });
}

for (const library of sample([...LIBRARIES, REDIS_4])) {
  test(`${library.name}: the duplicate does not keep the process alive`, async () => {
    const parameters = [join(import.meta.dirname, "unclosed-program.ts"), library.name, server.url];
    const { stdout } = await promisify(execFile)(process.execPath, parameters, { timeout: 40_000 });
    assert.equal(stdout, "renewed\n");
  });
}

for (const library of LIBRARIES.filter(({ name }) => name.startsWith("ioredis"))) {
  test(`${library.name}: no command follows the application's QUIT`, async (t) => {
    const { client } = await library.single(server.url);
    const locks = await connect(redis({ client }));
    t.after(() => locks.close());
    const lock = await locks.acquire(`quit ${library.name}`);
    const quit = client.quit();
    const sendCommand = t.mock.method(client, "sendCommand");
    await Promise.all([quit, lock.release()]);
    assert.equal(sendCommand.mock.callCount(), 0);
  });

  test(`${library.name}: a client that was closed between two attempts can be reconnected`, async (t) => {
    const { client, close } = await library.single(server.url);
    const locks = await connect(redis({ client }));
    t.after(() => locks.close());
    t.after(close);
    client.stream.destroy();
    await once(client, "reconnecting");
    client.disconnect();
    await client.connect();
    await locks.request(`again ${library.name}`, () => {});
  });
}

test("connect refuses a closed ioredis client", async () => {
  const client = new Redis(server.url);
  await Promise.all([client.quit(), once(client, "end")]);
  await assert.rejects(connect(redis({ client })), CLOSED);
});
