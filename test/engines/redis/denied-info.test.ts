/** An account without INFO has neither the pause nor the eviction check, so it is refused. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Cluster, Redis } from "ioredis";
import { createClient, createCluster } from "redis";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { redisFence } from "../../../src/fence/index.ts";
import { connect, diagnose } from "../../../src/index.ts";
import { assertOpen, replicatedPair, routedTo } from "./recovery-stage.ts";
import { startRelay } from "./relay.ts";
import { eventually, incident, locksOn, oneNodeCluster, server } from "./stage.ts";

const LOGIN = { username: "app", password: "secret" };
const refusal = (check) => ({ code: "CONFIG", message: new RegExp(`grant \\+info.*accept=${check}`) });

/** Returns the URL of a new account with the usual restriction. */
async function restrictedUrl(redis, scheme = "redis") {
  await redis.command("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-@dangerous");
  return `${scheme}://app:secret@127.0.0.1:${redis.port}`;
}

describe("the engine", { concurrency: 3 }, () => {
  for (const [scheme, start] of Object.entries({ redis: server, "redis+cluster": oneNodeCluster })) {
    test(
      `refuses ${scheme}: until the account is fixed or the risk is accepted, as doctor reports`,
      incident(async (t) => {
        const redis = await start(t);
        const url = await restrictedUrl(redis, scheme);
        for (const query of ["", "client=ioredis", "client=redis", "recoveryMs=0", "accept=eviction"])
          await assert.rejects(connect(`${url}?${query}`), refusal("recovery"), query);
        const { verdict, advice } = (await diagnose(url)).find(({ subject }) => subject === "recovery");
        assert.equal(verdict, "unsafe");
        assert.match(advice, /\+info/);

        await assertOpen(await locksOn(t, `${url}?accept=recovery`));
        await redis.command("ACL", "SETUSER", "app", "+info");
        await assertOpen(await locksOn(t, url));
      }),
    );
  }

  test(
    "leaves no roll call unanswered when it refuses",
    incident(async (t) => {
      const redis = await server(t);
      const url = await restrictedUrl(redis);
      for (let round = 0; round < 20; round++) {
        await redis.command("FLUSHDB");
        await assert.rejects(connect(url), refusal("recovery"));
        assert.doesNotMatch(String(await redis.command("GET", "holdfast:recovery-marker")), /^closed/);
      }
    }),
  );

  test(
    "also answers the roll call if its subscription is confirmed after the refusal",
    incident(async (t) => {
      const redis = await server(t);
      const proxy = await startFaultProxy(redis.port);
      t.after(() => proxy.close());
      proxy.set({ jitterMs: 100 });
      const url = (await restrictedUrl(redis)).replace(`:${redis.port}`, `:${proxy.port}`);
      await redis.command("ACL", "SETUSER", "other", "on", ">secret", "~*", "&*", "+@all", "-exists");
      const refuse = async (_, n) => {
        const [login, expected] =
          n % 2 === 0
            ? [url, refusal("recovery")]
            : [url.replace("app:", "other:"), { code: "CONFIG", message: /denied a command/ }];
        await assert.rejects(connect(`${login}?prefix=p${n}:`), expected);
        assert.doesNotMatch(String(await redis.command("GET", `p${n}:recovery-marker`)), /^closed/);
      };
      await Promise.all(Array.from({ length: 100 }, refuse));
    }),
  );

  test(
    "grants nothing after a failover to a server on which the account lacks INFO",
    incident(async (t) => {
      const { master, replica } = await replicatedPair(t);
      await replica.command("ACL", "SETUSER", "holdfast", "-info");
      const { locks, route } = await routedTo(t, master);
      await replica.promote();
      await (await locksOn(t, master)).acquire("a");
      route.moveTo(replica.port);
      route.reset();
      await assert.rejects(locks.tryAcquire("a", { storeWaitMs: 1_500 }), { message: /grant \+info/ });
    }),
  );
});

describe("redisFence", { concurrency: 3 }, () => {
  const quiet = (client) => client.on("error", () => {});
  const CLIENTS = {
    ioredis: [server, (port) => quiet(new Redis({ host: "127.0.0.1", port, ...LOGIN, enableReadyCheck: false }))],
    "node-redis": [server, (port) => quiet(createClient({ url: `redis://127.0.0.1:${port}`, ...LOGIN })).connect()],
    "an ioredis Cluster": [
      oneNodeCluster,
      (port) =>
        quiet(new Cluster([{ host: "127.0.0.1", port }], { redisOptions: { ...LOGIN, enableReadyCheck: false } })),
    ],
    "a node-redis Cluster": [
      oneNodeCluster,
      (port) => quiet(createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }], defaults: LOGIN })).connect(),
    ],
  };

  for (const [name, [start, open]] of Object.entries(CLIENTS)) {
    test(`writes nothing through ${name} until the account is fixed or the risk is accepted`, async (t) => {
      const redis = await start(t);
      await restrictedUrl(redis);
      const client = await open(redis.port);
      t.after(() => client.disconnect());
      const write = (options) => redisFence(client, options).write("a", 1n, ["INCR", "{a}"]);
      for (const options of [{}, { rememberMs: 60_000 }, { rememberMs: 60_000, evictionProtection: true }])
        await assert.rejects(write(options), refusal("eviction"));
      assert.equal(await redis.command("DBSIZE"), 0);

      assert.equal(await write({ accept: ["eviction"] }), 1);
      await redis.command("ACL", "SETUSER", "app", "+info");
      assert.equal(await write({}), 2);
    });
  }

  test("is refused through ioredis although the server admits no further connection", async (t) => {
    const redis = await server(t);
    const client = quiet(new Redis(await restrictedUrl(redis)));
    t.after(() => client.disconnect());
    t.mock.method(console, "warn", () => {}); // ioredis reports that it skips its ready check
    await client.ping();
    await redis.command("CONFIG", "SET", "maxclients", 2);
    await assert.rejects(redisFence(client).enter("a", 1n), refusal("eviction"));
  });

  test("works if only scripts are denied INFO", async (t) => {
    const redis = await server(t);
    const relay = await startRelay(t, redis.port);
    // The account may not run KEYS.
    relay.editCommand = (data) => {
      for (let at; (at = data.indexOf("'INFO'")) >= 0;) data.write("'KEYS'", at);
    };
    const client = quiet(new Redis(relay.url, { enableReadyCheck: false }));
    t.after(() => client.disconnect());
    for (const token of [1n, 2n, 3n]) await redisFence(client).enter("a", token);
    await assert.rejects(redisFence(client).enter("a", 2n), { code: "STALE_TOKEN" });
    assert.match(await redis.command("INFO", "commandstats"), /cmdstat_keys:.*rejected_calls=1,/);
    await eventually("the copy of the client has closed", async () =>
      String(await redis.command("INFO", "clients")).includes("connected_clients:2\r"),
    );
  });
});
