/** The round trips of an acquire and a handoff, and the order of grants. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { startZooKeeper, type ZooKeeperServer, ZOOKEEPER_AUTH as auth } from "../../../servers/zookeeper.ts";
import { zookeeper } from "../../../src/engines/zookeeper/index.ts";
import { connect, type LockManager } from "../../../src/index.ts";
import { eventually } from "../../../engine-kit/expect.ts";
import { Permission, ZooKeeper } from "../../../src/clients/zookeeper/index.ts";

const WAITERS = 8;
/** Long enough that no ping is due. */
const SESSION_MS = 60_000;

let server: ZooKeeperServer;
before(async () => void (server = await startZooKeeper()));
after(() => server.stop());

/** The number of listings while a lock passes through a queue of waiters, taken in turn from `managers`. */
async function listingsDuringHandoffs(t, managers: readonly LockManager[], name: string): Promise<number> {
  const [first] = managers;
  assert.ok(first !== undefined);
  const lock = await first.acquire(name);
  const order: number[] = [];
  const served: Promise<void>[] = [];
  for (let waiter = 0; waiter < WAITERS; waiter++) {
    served.push(managers[waiter % managers.length]?.request(name, () => void order.push(waiter)) ?? Promise.resolve());
    await eventually(30_000, "the waiter is queued", async () => (await first.query()).pending.length === waiter + 1);
  }
  const { mock } = t.mock.method(ZooKeeper.prototype, "getChildren");
  await lock.release();
  await Promise.all(served);
  assert.deepEqual(
    order,
    Array.from({ length: WAITERS }, (_, waiter) => waiter),
  );
  return mock.callCount();
}

test("waiters of one session: a handoff needs no listing", async (t) => {
  const locks = await connect(zookeeper({ auth, servers: server.address, sessionTimeoutMs: SESSION_MS }));
  const listings = await listingsDuringHandoffs(t, [locks], "one session");
  await locks.close();
  assert.equal(listings, 0);
});

test("waiters of several sessions: a listing only behind a holder that does not announce its release", async (t) => {
  const engine = { auth, servers: server.address, sessionTimeoutMs: SESSION_MS };
  const managers = [await connect(zookeeper(engine)), await connect(zookeeper(engine))];
  const listings = await listingsDuringHandoffs(t, managers, "two sessions");
  await Promise.all(managers.map((locks) => locks.close()));
  assert.equal(listings, 1);
});

test("a withdrawn waiter does not let its successor overtake the holder", async () => {
  const locks = await connect(zookeeper({ auth, servers: server.address, sessionTimeoutMs: SESSION_MS }));
  const holder = await locks.acquire("left");
  const leaving = new AbortController();
  const left = locks.acquire("left", { signal: leaving.signal }).catch(() => undefined);
  await eventually(30_000, "queued", async () => (await locks.query()).pending.length === 1);
  const behind = locks.acquire("left");
  await eventually(30_000, "queued", async () => (await locks.query()).pending.length === 2);
  leaving.abort();
  await left;
  await eventually(30_000, "gone", async () => (await locks.query()).pending.length === 1);
  assert.equal((await locks.query({ prefix: "left" })).held[0]?.token, holder.token);
  assert.ok(holder.isHeld());
  await holder.release();
  const next = await behind;
  assert.ok(next.token > holder.token);
  await next.release();
  await locks.close();
});

test("an uncontended name needs one request to acquire and one to release", async (t) => {
  const locks = await connect(zookeeper({ auth, servers: server.address, sessionTimeoutMs: SESSION_MS }));
  await (await locks.acquire("quiet")).release();
  const { mock } = t.mock.method(ZooKeeper.prototype, "getChildren");
  const TURNS = 50;
  for (let turn = 0; turn < TURNS; turn++) await (await locks.acquire("quiet")).release();
  await locks.close();
  // The server may delete the empty container between two turns.
  assert.ok(mock.callCount() < TURNS / 2, `${mock.callCount()} listings`);
});

test("a session lists the queue again after another session has used the name", async () => {
  const engine = { auth, servers: server.address, sessionTimeoutMs: SESSION_MS };
  const [one, other] = [await connect(zookeeper(engine)), await connect(zookeeper(engine))];
  for (let turn = 0; turn < 3; turn++) await (await one.acquire("shared name")).release();
  const holder = await other.acquire("shared name");
  assert.equal(await one.tryAcquire("shared name"), null);
  const waiting = one.acquire("shared name");
  await eventually(30_000, "queued", async () => (await other.query({ prefix: "shared name" })).pending.length === 1);
  await holder.release();
  const lock = await waiting;
  assert.ok(lock.token > holder.token);
  await lock.release();
  // The other session acquires and releases unobserved.
  await (await one.acquire("shared name")).release();
  await (await other.acquire("shared name")).release();
  const last = await one.acquire("shared name");
  assert.equal(await other.tryAcquire("shared name"), null);
  await last.release();
  await Promise.all([one.close(), other.close()]);
});

test("a session detects a container that was recreated", async () => {
  const engine = { auth, servers: server.address, sessionTimeoutMs: SESSION_MS };
  const [one, other] = [await connect(zookeeper(engine)), await connect(zookeeper(engine))];
  const zk = await ZooKeeper.connect(server.address, { auth });
  for (const turns of [1, 3]) {
    const name = `restarted${turns}`;
    for (let turn = 0; turn < turns; turn++) await (await one.acquire(name)).release();
    await eventually(30_000, "the container is gone", async () => (await zk.exists(`/holdfast/${name}`)) === null);
    for (let turn = 1; turn < turns; turn++) await (await other.acquire(name)).release();
    // It has the first session's last number, so the next number looks like a direct successor.
    const holder = await other.acquire(name);
    assert.equal(await one.tryAcquire(name), null, `after ${turns}`);
    await holder.release();
  }
  await zk.close();
  await Promise.all([one.close(), other.close()]);
});

test("waiters are served even if the ACL denies writes to their nodes", async () => {
  const permissions = Permission.read | Permission.create | Permission.delete;
  const acl = [{ permissions, scheme: "world", id: "anyone" }];
  const engine = { auth, servers: server.address, sessionTimeoutMs: SESSION_MS, root: "/holdfast/unwritable", acl };
  const managers = await Promise.all(Array.from({ length: 4 }, () => connect(zookeeper(engine))));
  let inside = 0;
  const turns = managers.flatMap((locks) =>
    Array.from({ length: 3 }, () =>
      locks.request("crowd", () => {
        assert.equal(++inside, 1);
        inside--;
      }),
    ),
  );
  await Promise.all(turns);
  await Promise.all(managers.map((locks) => locks.close()));
});
