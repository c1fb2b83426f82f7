/** `holdfast/redlock` works where only the application's own clients do, and still honors Holdfast's locks. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Cluster, Redis } from "ioredis";
import { eventually, pause, rejection } from "../../../engine-kit/expect.ts";
import { startFaultProxy } from "../../../servers/fault-proxy.ts";
import { REDIS_ADMIN_PASSWORD, REDIS_LOGIN, startRedis } from "../../../servers/redis.ts";
import { Redlock, ResourceLockedError } from "../../../src/integrations/redlock-compat/index.ts";
import { Redlock as Redlock4 } from "../../../src/integrations/redlock-compat/redlock4.ts";
import { VOLATILE } from "../../engines/redis/eviction-stage.ts";
import { oneNodeCluster } from "../../engines/redis/stage.ts";
import { assumeTiming, timingSensitive } from "../../support/timing.ts";

const LONG = 50_000;
const ONCE = { retryCount: 0 };

async function onRedis(t, count, options = {}) {
  const servers = await Promise.all(Array.from({ length: count }, () => startRedis(options)));
  const opened = [];
  t.after(async () => {
    for (const client of opened) client.disconnect();
    await Promise.all(servers.map((server) => server.stop()));
  });
  const open = async () => {
    const clients = servers.map(({ adminUrl }) => new Redis(adminUrl).on("error", () => {}));
    opened.push(...clients);
    await Promise.all(clients.map((client) => client.ping()));
    return clients;
  };
  return { servers, open };
}

const onlyEval = (clients) => clients.map((client) => ({ eval: (...args) => client.eval(...args) }));
const assertBusy = async (locking) => assert.ok((await rejection(locking)).cause instanceof ResourceLockedError);

/** An instance with `legacyKeys: false`, on nodes that need not wait for their first vote. */
async function switched(clients) {
  await new Redlock(clients).using(["first use"], LONG, async () => {});
  return new Redlock(clients, { legacyKeys: false, ...ONCE });
}

void describe("fallback", { concurrency: 3 }, () => {
  void test("the time to find that the engine cannot run uses up no retries", async (t) => {
    const redlock = new Redlock(await (await onRedis(t, 2)).open(), { retryCount: 2, retryDelay: 5, retryJitter: 0 });
    await redlock.acquire(["a"], LONG);
    const failing = rejection(redlock.acquire(["a"], LONG));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    const attempts = await Promise.all((await failing).attempts);
    const votes = attempts.flatMap(({ votesAgainst }) => Array.from(votesAgainst.values(), ({ name }) => name));
    assert.deepEqual(votes, Array(6).fill("ResourceLockedError"));
  });

  void test("an outage of the only server does not bypass the pause after its restart", async (t) => {
    const { servers, open } = await onRedis(t, 1);
    const [[early], [late]] = [await open(), await open()];
    await new Redlock([early]).acquire(["a"], LONG);
    await servers[0].kill();
    const contender = rejection(new Redlock([late], ONCE).on("error", () => {}).acquire(["a"], LONG));
    // The engine gives up connecting after five seconds, while ioredis keeps its commands.
    await pause(5_500);
    await servers[0].restartEmpty();
    assert.match((await contender).cause.message, /may have lost locks in a restart/);
  });

  void test("a process that cannot write the legacy keys does not block the others", async (t) => {
    const { open } = await onRedis(t, 1);
    const [[demoted], healthy] = [await open(), await open()];
    let isDemoted = true;
    const evaluate = demoted.eval.bind(demoted);
    demoted.eval = (...args) => (isDemoted ? Promise.reject(new Error("READONLY replica")) : evaluate(...args));
    const redlock = new Redlock([demoted], { retryCount: -1, retryDelay: 20, retryJitter: 0 });
    const refused = new Promise((resolve) => redlock.on("error", resolve));
    const retrying = redlock.acquire(["a"], LONG);
    try {
      assert.match((await refused).message, /READONLY/);
      await (await new Redlock(healthy, { retryCount: 50 }).acquire(["a"], LONG)).release();
    } finally {
      isDemoted = false;
      await (await retrying).release();
    }
  });

  void test("without the fallback, a restored login works at once", async (t) => {
    const { servers, open } = await onRedis(t, 3);
    await switched(await open());
    const setUser = (...rules) => Promise.all(servers.map((each) => each.command("ACL", "SETUSER", "web", ...rules)));
    await setUser("on", ">secret", "~*", "&*", "+@all");
    const clients = servers.map(({ port }) => new Redis(`redis://web:secret@127.0.0.1:${port}`).on("error", () => {}));
    t.after(() => clients.forEach((client) => client.disconnect()));
    await Promise.all(clients.map((client) => client.ping()));
    const redlock = new Redlock(clients, { legacyKeys: false, ...ONCE });
    await setUser("off");
    await assert.rejects(redlock.acquire(["a"], LONG), { code: "CONFIG" });
    await setUser("on");
    assert.equal(await redlock.using(["a"], LONG, async ({ tokens }) => tokens.size), 1);
  });

  for (const count of [1, 3]) {
    void test(`${count} of 3 servers: the fallback and legacyKeys: false exclude each other`, async (t) => {
      const clients = await (await onRedis(t, count)).open();
      const [engine, fallback] = [await switched(clients), new Redlock(onlyEval(clients), ONCE)];
      const first = await engine.acquire(["a"], LONG);
      await assertBusy(fallback.acquire(["a", "b"], LONG));
      await first.release();
      const second = await (await fallback.acquire(["a", "b"], LONG, { retryCount: 50 })).extend(10 * LONG);
      if (count === 1) assert.ok(second.tokens.get("a") > first.tokens.get("a"));
      else assert.throws(() => second.tokens.get("a"), { code: "CONFIG" });
      for (const name of ["a", "b"]) await assertBusy(engine.acquire([name], LONG));
      const key = count === 1 ? "holdfast:{b}" : "holdfast:redlock:lock:b";
      assert.ok((await clients[0].pttl(key)) > 9 * LONG + (count === 1 ? 3_600_000 : 0));
      await second.release();
      const third = await engine.acquire(["a", "b"], LONG);
      assert.ok(third.tokens.get("a") > first.tokens.get("a"));
    });

    void test(`${count} of 3 servers: locks work at maxclients`, async (t) => {
      const { servers, open } = await onRedis(t, count);
      await (await switched(await open())).acquire(["held"], LONG);
      const redlock = new Redlock(await open(), ONCE);
      for (const server of servers) await server.command("CONFIG", "SET", "maxclients", 1);
      assert.equal(await redlock.using(["free"], LONG, async ({ tokens }) => tokens.size), count === 1 ? 1 : 0);
      await assertBusy(redlock.acquire(["held"], LONG));
    });

    void test(`${count} of 3 servers: locks work without a timeout under fake timers`, async (t) => {
      const { servers } = await onRedis(t, count);
      const program = `
        import { Redis } from "ioredis";
        import { Redlock } from ${JSON.stringify(import.meta.resolve("../../../src/integrations/redlock-compat/index.ts"))};
        const clients = process.argv.slice(1).map((url) => new Redis(url));
        await Promise.all(clients.map((client) => client.ping()));
        // Jest fakes these for the code under test, while Node's own modules keep the real ones.
        const fake = (real) => (...args) => new Error().stack.split("\\n")[2].includes("node:") ? real(...args) : undefined;
        for (const name of ["setTimeout", "setInterval", "setImmediate"]) globalThis[name] = fake(globalThis[name]);
        process.nextTick = fake(process.nextTick);
        process.on("warning", ({ message }) => console.log(message));
        const redlock = new Redlock(clients, { retryCount: 0 });
        const lock = await redlock.acquire(["a"], ${LONG});
        console.log(lock.tokens.size, await redlock.acquire(["a"], ${LONG}).catch(({ cause }) => cause.name));
        await lock.release();
        process.exit(0);`;
      const urls = servers.map(({ adminUrl }) => adminUrl);
      const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program, ...urls]);
      assert.match(stdout, /nextTick is faked.*\n[01] ResourceLockedError\n$/);
    });
  }

  void test("a lock that survives on one node only still refuses the fallback", async (t) => {
    const { servers, open } = await onRedis(t, 3);
    const clients = await open();
    await (await switched(clients)).acquire(["a"], LONG);
    await eventually(30_000, "the last node has it", () => clients[2].exists("holdfast:redlock:lock:a").then(Boolean));
    for (const server of servers.slice(0, 2)) await server.command("FLUSHALL");
    await assertBusy(new Redlock(onlyEval(clients), ONCE).acquire(["a"], LONG));
  });

  void test("a restart of all nodes with their data does not let the fallback pass a held lock", async (t) => {
    const { servers, open } = await onRedis(t, 3, { durable: true });
    await (await switched(await open())).acquire(["a"], LONG);
    await Promise.all(servers.map((server) => server.restart()));
    const { cause } = await rejection(new Redlock(await open(), ONCE).acquire(["a"], LONG));
    assert.match(cause.message, /may have lost locks/);
    const clients = await open();
    await eventually(30_000, "the engine has deleted the locks", async () =>
      (await Promise.all(clients.map((client) => client.hexists("holdfast:redlock:node", "former_id")))).every(Boolean),
    );
    await assertBusy(new Redlock(onlyEval(clients), ONCE).acquire(["a"], LONG));
  });

  for (const [count, kind] of [
    [3, "clients"],
    [3, "wrappers"],
    [2, "clients"],
    [1, "wrappers"],
  ] as const) {
    void test(`${count} servers, through ${kind}: a process that knew them grants nothing after an empty restart`, async (t) => {
      const { servers, open } = await onRedis(t, count);
      const clients = await open();
      const redlock = new Redlock(kind === "wrappers" ? onlyEval(clients) : clients, {
        retryCount: 2,
        retryDelay: 100,
      });
      await redlock.acquire(["a"], LONG);
      await Promise.all(servers.map((server) => server.kill()));
      // ioredis keeps its commands until the servers are back.
      const duringOutage = rejection(redlock.acquire(["a"], LONG, ONCE));
      await Promise.all(servers.map((server) => server.restartEmpty()));
      assert.equal((await duringOutage).name, "ExecutionError");
      await eventually(30_000, "the pause is the reason", async () =>
        /may have lost locks/.test((await rejection(redlock.acquire(["a"], LONG))).cause.message),
      );
    });
  }

  void test("servers that can evict its keys are refused, unless that is accepted", async (t) => {
    const { servers, open } = await onRedis(t, 3, { settings: ["maxmemory 64mb", "maxmemory-policy allkeys-lru"] });
    const clients = await open();
    await servers[1].command("CONFIG", "SET", "maxmemory-policy", "volatile-lru");
    for (const each of [[clients[0]], onlyEval([clients[1]]), clients.slice(1), clients]) {
      await assert.rejects(new Redlock(each).acquire(["a"], LONG), { code: "CONFIG", message: /accept=eviction/ });
      await (await new Redlock(each, { accept: ["eviction"] }).acquire(["a"], LONG)).release();
    }
    // Only the engine issues tokens on several nodes.
    assert.ok((await new Redlock(clients, { accept: ["eviction"] }).acquire(["b"], LONG)).tokens.has("b"));
  });

  void test("a busy resource is reported as such if the retries end within a round trip", async (t) => {
    const { servers, open } = await onRedis(t, 1);
    await new Redlock(await open()).acquire(["a"], LONG);
    const proxy = await startFaultProxy(servers[0].port);
    const client = new Redis(Object.assign(new URL(servers[0].adminUrl), { port: String(proxy.port) }).href);
    t.after(async () => {
      client.disconnect();
      await proxy.close();
    });
    const distant = new Redlock([client], { retryCount: 2, retryDelay: 5 });
    await distant.acquire(["b"], LONG, ONCE);
    proxy.set({ delayMs: 50 });
    await assertBusy(distant.acquire(["a"], LONG));
  });

  void test("a writable replica grants nothing", async (t) => {
    const { servers, open } = await onRedis(t, 2, { settings: ["replica-read-only no"] });
    const [, replica] = await open();
    await servers[1].command("REPLICAOF", "127.0.0.1", servers[0].port);
    for (const clients of [[replica], onlyEval([replica])])
      assert.match((await rejection(new Redlock(clients, ONCE).acquire(["a"], LONG))).cause.message, /replica/);
  });

  void test("resources in different slots of a Cluster are named as the cause, and work without legacy keys", async (t) => {
    const node = await oneNodeCluster(t, []);
    await node.command("ACL", "SETUSER", REDIS_LOGIN.username, "allkeys", "+@all");
    const client = new Cluster([{ host: "127.0.0.1", port: node.port }], { redisOptions: REDIS_LOGIN });
    t.after(() => client.disconnect());
    for (const Api of [Redlock, Redlock4])
      await assert.rejects(new Api([client]).lock(["a", "b"], LONG), { code: "CONFIG", message: /hash slots/ });
    assert.equal((await new Redlock([client], { legacyKeys: false }).acquire(["a", "b"], LONG)).tokens.size, 2);
  });

  void test("a reservation that fails refuses the lock", async (t) => {
    const [client] = await (await onRedis(t, 1)).open();
    const failing = (...args) =>
      String(args[2]).startsWith("holdfast:")
        ? Promise.reject(new Error("ERR upstream failure"))
        : client.eval(...args);
    const error = await rejection(new Redlock([{ eval: failing }], ONCE).acquire(["a"], LONG));
    assert.equal(error.cause.message, "ERR upstream failure");
    assert.equal(await client.exists("a"), 0);
  });

  void test("locks work with node clocks 400 ms apart", async (t) => {
    const { servers, open } = await onRedis(t, 3, { clock: true });
    await Promise.all(servers.map((server, n) => server.setClockOffset(400 * n)));
    const redlock = new Redlock(await open(), ONCE);
    const lock = await redlock.acquire(["a"], LONG);
    await assertBusy(redlock.acquire(["a"], LONG));
    await lock.release();
    await redlock.acquire(["a"], LONG);
  });

  void test("the votes of the engine's last attempt do not refuse the fallback", async (t) => {
    const { servers } = await onRedis(t, 3, { clock: true });
    await Promise.all(servers.map((server, n) => server.setClockOffset(2_000 * n)));
    const proxies = await Promise.all(servers.map(({ port }) => startFaultProxy(port)));
    const clients = proxies.map(({ port }) =>
      new Redis(port, { password: REDIS_ADMIN_PASSWORD }).on("error", () => {}),
    );
    t.after(() => clients.forEach((client) => client.disconnect()));
    t.after(() => Promise.all(proxies.map((proxy) => proxy.close())));
    await Promise.all(clients.map((client) => client.ping()));
    for (const proxy of proxies) proxy.set({ delayMs: 10, jitterMs: 50 });
    const redlock = new Redlock(clients, ONCE);
    // Some of them time out during an attempt.
    await Promise.all(Array.from({ length: 100 }, (_, n) => redlock.acquire([`name ${n}`], LONG)));
  });

  void test("the process stays alive while the engine withdraws its votes", async (t) => {
    const { servers } = await onRedis(t, 3, { clock: true });
    await Promise.all(servers.map((server, n) => server.setClockOffset(2_000 * n)));
    const program = `
      import { Redis } from "ioredis";
      import { RedlockEngine } from ${JSON.stringify(new URL("../../../src/engines/redlock/engine.ts", import.meta.url).href)};
      import { Redlock } from ${JSON.stringify(new URL("../../../src/integrations/redlock-compat/index.ts", import.meta.url).href)};
      RedlockEngine.prototype.flush = () => new Promise(() => {});
      const clients = process.argv.slice(1).map((url) => new Redis(url, { lazyConnect: true }));
      await new Redlock(clients).acquire(["a"], 50000);
      console.log("locked");
      process.exit(0);`;
    const urls = servers.map(({ adminUrl }) => adminUrl);
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program, ...urls]);
    assert.equal(stdout, "locked\n");
  });

  void test("an account without the holdfast:* keys locks with the legacy keys alone", async (t) => {
    for (const count of [1, 3]) {
      const { servers } = await onRedis(t, count, { privileges: "resetkeys ~app:*" });
      const clients = servers.map(({ url }) => new Redis(url));
      t.after(() => clients.forEach((client) => client.on("error", () => {}).disconnect()));
      await new Redlock(clients, ONCE).using(["app:a"], LONG, async () => {});
    }
  });
});

void test("an account without INFO is refused, and otherwise protected on one server and left to the fallback on several", async (t) => {
  const { servers } = await onRedis(t, 3, { ...VOLATILE, privileges: "-info allkeys" });
  const clients = servers.map(({ url }) => new Redis(url, { enableReadyCheck: false }).on("error", () => {}));
  for (const client of clients) t.after(() => client.disconnect());
  const refusal = { code: "CONFIG", message: /grant \+info.*accept: \["recovery"\]/ };
  const warnings = t.mock.method(process, "emitWarning");
  await assert.rejects(new Redlock([clients[0]]).acquire(["refused"], LONG), refusal);
  assert.equal(warnings.mock.callCount(), 0, "one server has no fallback");
  await assert.rejects(new Redlock(clients).acquire(["three"], LONG), refusal);
  await assert.rejects(new Redlock4(clients.slice(1)).lock(["two"], LONG), refusal);

  const accept = ["recovery"];
  await new Redlock([clients[0]], { accept }).acquire(["protected"], LONG);
  assert.equal(await servers[0].command("PTTL", "holdfast:{protected}"), -1);
  assert.equal((await new Redlock(clients, { accept }).acquire(["several"], LONG)).tokens.size, 0);
  await assert.rejects(new Redlock(clients, { legacyKeys: false }).acquire(["refused"], LONG), /info/i);
});

void test(
  "nodes that resume just before a wait ends do not start the fallback",
  timingSensitive("the nodes must respond within the default wait of two seconds", async (t) => {
    const { servers, open } = await onRedis(t, 3);
    await new Redlock(await open()).acquire(["a"], LONG);
    const clients = await open();
    const standby = new Redlock(clients);
    await assertBusy(standby.acquire(["a"], LONG));
    const warnings = t.mock.method(process, "emitWarning", () => {});
    for (const server of servers) server.freeze();
    const fromMs = performance.now();
    const failing = rejection(standby.acquire(["a"], LONG));
    await pause(1_550);
    for (const server of servers) server.thaw();
    await Promise.all(clients.map((client) => client.ping()));
    const respondedMs = performance.now() - fromMs;
    await failing;
    assumeTiming(respondedMs < 1_700, "the nodes respond in time");
    const codes = warnings.mock.calls.map(({ arguments: [, options] }) => options?.code);
    assert.ok(!codes.includes("HOLDFAST_REDLOCK_FALLBACK"), codes.join());
  }),
);
