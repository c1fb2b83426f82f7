/** A restart or a failover pauses grants, and nothing else does. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connect } from "../../../src/index.ts";
import { assertListsPause } from "../../clients/sql/pauses.ts";
import { assertOpen, assertPaused, replicatedPair, routedTo } from "./recovery-stage.ts";
import { startRelay } from "./relay.ts";
import { aborted, eventually, incident, locksOn, oneNodeCluster, server, sleep, within } from "./stage.ts";

const recoveryTest = (name, body) => void test(name, incident(body));
const genericError = (reply) => "-ERR refused".padEnd(reply.length);

async function untilUptime(redis, seconds) {
  const uptime = async () => Number(/uptime_in_seconds:(\d+)/.exec(await redis.command("INFO", "server"))[1]);
  await eventually("the server has run for long enough", async () => (await uptime()) >= seconds);
}

describe("grants pause", { concurrency: true }, () => {
  recoveryTest("after a restart that loses everything, if an earlier client reports it", async (t) => {
    const redis = await server(t);
    const lock = await (await locksOn(t, redis)).acquire("a");
    await redis.restartEmpty();
    await within("the holder learns of it", aborted(lock.signal));
    assert.ok((await assertPaused(await locksOn(t, redis), "a", "restart")) > 20_000);
  });

  recoveryTest("for a new client that arrives before the one that reports the restart", async (t) => {
    const redis = await server(t);
    const holder = await routedTo(t, redis);
    await holder.locks.acquire("a");
    holder.route.set({ refuse: true });
    await redis.restartEmpty();
    const lazy = await connect(redis.url, { lazy: true });
    t.after(() => lazy.close());
    const attempt = lazy.tryAcquire("a").catch((error) => error);
    await eventually(
      "it finds a new server",
      async () => (await redis.command("EXISTS", "holdfast:recovery-marker")) === 1,
    );
    holder.route.set({ refuse: false });
    assert.equal((await attempt).code, "ENGINE_UNAVAILABLE");
  });

  recoveryTest("for a new client of an empty replacement that becomes reachable long after its start", async (t) => {
    const former = await server(t);
    const holder = await routedTo(t, former);
    await holder.locks.acquire("a");
    holder.route.set({ refuse: true });
    holder.route.reset();
    await sleep(1_100);
    const next = await server(t, { backdated: false });
    await untilUptime(next, 4);
    // A deploy script clears the cache.
    await next.command("FLUSHALL");
    const connecting = locksOn(t, next);
    const hasMarker = async () => (await next.command("EXISTS", "holdfast:recovery-marker")) === 1;
    await eventually("it finds a new server", hasMarker);
    holder.route.moveTo(next.port);
    await sleep(100);
    holder.route.set({ refuse: false });
    await assertPaused(await connecting, "a", "restart");
  });

  recoveryTest("and then issue a higher token than the former master has meanwhile", async (t) => {
    const { master, replica, replicated } = await replicatedPair(t);
    const earlier = await locksOn(t, master);
    await replicated();
    await replica.promote();
    const later = await locksOn(t, replica, { recoveryMs: 3_000 }, { ttlMs: 3_000 });
    const tokenOf = (locks) => locks.request("a", ({ token }) => token);
    const first = tokenOf(later);
    await eventually("it waits at the gate", async () => (await later.query()).pending.length === 1);
    const last = await tokenOf(earlier);
    assert.ok((await first) > last);
  });

  recoveryTest("and list the waiter as pending meanwhile", async (t) => {
    const redis = await server(t, { durable: true });
    await (await locksOn(t, redis)).close();
    await redis.restart();
    await assertListsPause(await locksOn(t, redis), await locksOn(t, redis));
  });

  recoveryTest("after a restart with data, which the holder survives", async (t) => {
    const redis = await server(t, { durable: true });
    const holder = await routedTo(t, redis);
    const lock = await holder.locks.acquire("a");
    holder.route.set({ refuse: true });
    await redis.restart();
    await assertPaused(await locksOn(t, redis), "free", "restart");
    holder.route.set({ refuse: false });
    await lock.renew();
  });

  recoveryTest("after a failover, also through a flush, and after the failback", async (t) => {
    const { master, replica, replicated } = await replicatedPair(t);
    const witness = await routedTo(t, master);
    await replicated();
    await replica.promote();
    const late = await locksOn(t, replica);
    await assertPaused(late, "a", "failover");
    await replica.command("FLUSHDB");
    await assertPaused(await locksOn(t, replica), "a", "failover");

    // The old master replays the roll call of that flush, and a connected client would answer it during the next one.
    witness.route.set({ refuse: true });
    witness.route.reset();
    await master.command("REPLICAOF", "127.0.0.1", replica.port);
    await eventually("it follows", async () =>
      (await master.command("INFO", "replication")).includes("link_status:up"),
    );
    // Only the client remembers this process as the master, and only its replication ID tells of the change.
    await master.promote();
    await master.command("FLUSHDB");
    witness.route.set({ refuse: false });
    await assertPaused(witness.locks, "a", "failover");
  });

  recoveryTest("for a new client of a promoted replica that has never received the marker", async (t) => {
    const { master, replica } = await replicatedPair(t);
    await replica.promote();
    await (await locksOn(t, master)).acquire("a");
    assert.ok((await assertPaused(await locksOn(t, replica), "a", "failover")) > 20_000);
  });

  recoveryTest("also if it had never synchronized, and has got a replica of its own", async (t) => {
    const master = await server(t, { settings: ["repl-diskless-sync yes", "repl-diskless-sync-delay 600"] });
    await (await locksOn(t, master)).acquire("a");
    const empty = await server(t, { settings: [`replicaof 127.0.0.1 ${master.port}`] });
    await empty.promote();
    await server(t, { settings: [`replicaof 127.0.0.1 ${empty.port}`] });
    await eventually("it has forgotten its former id", async () =>
      /master_replid2:0+\s/.test(await empty.command("INFO", "replication")),
    );
    await assertPaused(await locksOn(t, empty), "a", "failover");
  });

  recoveryTest("after the address moves to an empty server that has long been running", async (t) => {
    const [former, next] = [await server(t), await server(t)];
    const { locks, route } = await routedTo(t, former, { recoveryMs: 6_000 }, { ttlMs: 1_000 });
    await untilUptime(next, 8);
    await assertOpen(locks);
    route.moveTo(next.port);
    route.reset();
    await assertPaused(locks, "a", "failover");
  });
});

describe("grants do not pause", { concurrency: true }, () => {
  recoveryTest("on a new server, for a new replica, or after a reconnection", async (t) => {
    const redis = await server(t, { backdated: false, settings: ["repl-diskless-sync-delay 0"] });
    const { locks, route } = await routedTo(t, redis);
    await assertOpen(locks);
    const replica = await server(t, { settings: [`replicaof 127.0.0.1 ${redis.port}`] });
    await eventually("it follows", async () =>
      (await replica.command("INFO", "replication")).includes("link_status:up"),
    );
    route.reset();
    await assertOpen(locks);
    await assertOpen(await locksOn(t, redis));
  });

  recoveryTest("for a lazy manager's first call on a new server, whatever its limits", async (t) => {
    const redis = await server(t, { backdated: false });
    const firstCall = async (limits) => {
      const locks = await connect(redis.url, { lazy: true });
      t.after(() => locks.close());
      await locks.request(Object.keys(limits)[0], limits, () => {});
    };
    await Promise.all([firstCall({ waitMs: 900 }), firstCall({ storeWaitMs: 900 })]);
  });

  recoveryTest("after a restart that lies more than recoveryMs in the past", async (t) => {
    const redis = await server(t);
    const locks = await locksOn(t, redis, { recoveryMs: 2_000 }, { ttlMs: 2_000 });
    await redis.restartEmpty();
    await untilUptime(redis, 3);
    assert.notEqual(await locks.tryAcquire("a", { storeWaitMs: 1_500 }), null);
  });

  recoveryTest("again for a client that notices a failover after its pause", async (t) => {
    const { master, replica, replicated } = await replicatedPair(t);
    const idle = await routedTo(t, master, { recoveryMs: 2_000 }, { ttlMs: 2_000 });
    await replicated();
    // The script overestimates the time of the last check by the delay of the next command.
    await sleep(2_000);
    await replica.promote();
    await assertOpen(await locksOn(t, replica, { recoveryMs: 2_000 }, { ttlMs: 2_000 }));
    idle.route.moveTo(replica.port);
    idle.route.reset();
    assert.notEqual(await idle.locks.tryAcquire("a", { storeWaitMs: 1_500 }), null);
  });

  recoveryTest("again for such a client, although a flush has erased the record of that failover", async (t) => {
    const { master, replica, replicated } = await replicatedPair(t);
    const short = [{ recoveryMs: 2_000 }, { ttlMs: 2_000 }];
    const idle = await routedTo(t, master, ...short);
    await replicated();
    // The script overestimates the time of the last check by the delay of the next command.
    await sleep(2_000);
    await replica.promote();
    await replica.command("FLUSHDB");
    await assertOpen(await locksOn(t, replica, ...short));
    await sleep(2_000);
    idle.route.moveTo(replica.port);
    idle.route.reset();
    assert.notEqual(await idle.locks.tryAcquire("a", { storeWaitMs: 1_500 }), null);
  });

  recoveryTest("behind a sharding proxy that refuses the marker's slot with a generic error", async (t) => {
    const node = await oneNodeCluster(t);
    await node.command("ACL", "SETUSER", "blind", "on", ">secret", "~*", "&*", "+@all", "-info");
    const relay = await startRelay(t, node.port);
    relay.editReply = (data) => data.write(data.toString("latin1").replaceAll(/-CROSSSLOT.*/g, genericError), "latin1");
    await assertOpen(await locksOn(t, `redis://blind:secret@${new URL(relay.url).host}?accept=recovery`));
  });

  recoveryTest("if only some accounts may read the server's identity", async (t) => {
    const redis = await server(t, { users: { blind: "on >secret ~* &* +@all -info" } });
    const blindUrl = `redis://blind:secret@127.0.0.1:${redis.port}?accept=recovery`;
    for (const url of [blindUrl, redis.url, blindUrl, redis.url]) await assertOpen(await locksOn(t, url));
  });

  recoveryTest("with recoveryMs=0, which stores no marker", async (t) => {
    const redis = await server(t, { durable: true });
    const locks = await locksOn(t, `${redis.url}?recoveryMs=0`);
    await redis.restart();
    await assertOpen(locks);
    assert.deepEqual(await redis.command("KEYS", "*marker*"), []);
  });
});
