/** Which waiters are dropped when their client disconnects, and which keep their places. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { Session } from "../../../src/engines/mysql/session.ts";
import { age, ask, database, disconnect, locksOn, quietStoreOn, sessionsOf } from "./database.ts";

const server = database();
const READER = { mode: "shared", limit: Infinity };
const permits = (limit, weight) => ({ mode: "shared", limit, weight });

/**
 * Queues one request per entry, in order. The first belongs to `store`, those named "dead…" to `dying`, and the others
 * to `other`.
 */
async function stage(t, entries, options = {}) {
  const mysql = await server();
  const name = t.name;
  const [own, dying, other] = [
    await quietStoreOn(t, mysql),
    await quietStoreOn(t, mysql, options),
    await quietStoreOn(t, mysql),
  ];
  const requests = {};
  const dead = [];
  for (const [index, [clientId, terms]] of Object.entries(entries).entries()) {
    const request = ask(name, { client: { clientId, host: "here", pid: 1 }, isDroppable: true, ...terms });
    requests[clientId] = request;
    if (clientId.startsWith("dead")) dead.push(request);
    await (index === 0 ? own : clientId.startsWith("dead") ? dying : other).store.request(request);
  }
  const { store } = own;
  const [first] = Object.values(requests);
  await store.renew([first]);
  return {
    mysql,
    name,
    store,
    dying,
    other,
    requests,
    kill: () => disconnect(mysql, dying.store, dead),
    release: () => store.release(name, first.requestId, 1n),
    queue: (reader = store) => queueOf(reader, name),
  };
}

async function queueOf(store, name) {
  const entries = await store.inspect(name);
  return entries.map(({ client, token }) => `${client.clientId} ${token === null ? "waits" : "holds"}`).join(", ");
}

/** Ends the session that the waiter's row names. */
async function killMarkedSession(mysql, name) {
  const owner = `SELECT IS_USED_LOCK(CONCAT('hf-session-', -kept_until_us)) AS id FROM holdfast_requests
    WHERE name = ? AND kept_until_us < 0 ORDER BY position LIMIT 1`;
  const [{ id }] = await mysql.query(owner, [name]);
  await mysql.query(`KILL ${id}`);
  await eventually(60_000, "the end of the session", async () => (await mysql.query(owner, [name]))[0].id !== id);
}

const many = (terms) => Object.fromEntries(Array.from({ length: 40 }, (_, index) => [`dead${index}`, terms]));

for (const [title, entries, expected] of [
  ["an exclusive waiter", { a: {}, dead: {}, b: {}, c: {} }, "b holds, c waits"],
  ["the only waiter", { a: {}, dead: {} }, ""],
  ["many waiters in a row", { a: {}, ...many({}), b: {} }, "b holds"],
  ["a waiter with a minimum hold", { a: {}, dead: { minHoldMs: 600_000 }, b: {} }, "b holds"],
  ["a candidate with a value", { a: {}, dead: { value: "[1,2]]" }, b: {} }, "b holds"],
  [
    "readers and a writer among readers",
    { a: {}, dead1: READER, b: READER, dead2: {}, c: READER, dead3: READER, d: {} },
    "b holds, c holds, d waits",
  ],
  [
    "a semaphore's waiters",
    { a: permits(2), b: permits(2), ...many(permits(2)), c: permits(2), d: permits(2) },
    "b holds, c holds, d waits",
  ],
  [
    "weighted waiters",
    { a: permits(5, 5), dead1: permits(5, 4), b: permits(5, 2), dead2: permits(5, 4), c: permits(5, 3), d: permits(5) },
    "b holds, c holds, d waits",
  ],
  [
    "a weighted waiter behind an exclusive holder",
    { a: {}, dead: permits(5, 4), b: permits(5, 2), c: permits(5, 3), d: permits(5, 2) },
    "b holds, c holds, d waits",
  ],
] as const) {
  test(`a release drops ${title}`, async (t) => {
    const { kill, release, queue, other, requests } = await stage(t, entries);
    await kill();
    await release();
    assert.equal(await queue(), expected);
    if (expected !== "") assert.equal((await other.store.renew([requests.b]))[0].state, "held");
  });
}

test("a waiter is not dropped before its turn", async (t) => {
  const { kill, release, queue, store, name } = await stage(t, { a: {}, dead1: {}, b: {}, dead2: {} });
  await kill();
  assert.equal((await store.request(ask(name, { ...READER, wait: false }))).state, "busy");
  assert.equal(await queue(), "a holds, dead1 waits, b waits, dead2 waits");
  await release();
  assert.equal(await queue(), "b holds, dead2 waits");
});

test("a waiter is dropped when a minimum hold ends", async (t) => {
  const staged = await stage(t, { a: { minHoldMs: 60_000 }, dead: {}, b: {} });
  await staged.release();
  await staged.kill();
  await age(staged.mysql, staged.name, 60_000);
  assert.equal((await staged.other.store.renew([staged.requests.b]))[0].state, "held");
  assert.equal(await staged.queue(), "b holds");
});

test("a reader's keep-alive drops the writer that keeps it from joining the holders", async (t) => {
  const { kill, queue, other, requests } = await stage(t, { a: READER, dead: {}, b: READER });
  await kill();
  await other.store.renew([requests.b]);
  await eventually(60_000, "the grant", () => other.granted.has(requests.b.requestId));
  assert.equal(await queue(), "a holds, b holds");
});

test("the waiter behind dead ones is woken by the holder's release, without polling", async (t) => {
  const { kill, release, other, requests } = await stage(t, { a: {}, dead1: {}, dead2: {}, b: {} });
  await kill();
  await eventually(60_000, "the check", () => other.checked.includes(requests.b.requestId));
  await other.store.renew([requests.b]);
  await release();
  // The clock of `other` stands still, so it never polls.
  await eventually(60_000, "the wake-up", () => other.granted.has(requests.b.requestId));
});

test("a request that is not droppable is granted", async (t) => {
  const { kill, release, queue } = await stage(t, { a: {}, dead: { isDroppable: false }, b: {} });
  await kill();
  await release();
  assert.equal(await queue(), "dead holds, b waits");
});

for (const [kind, terms] of Object.entries({ exclusive: {}, shared: permits(1), weighted: permits(3, 2) })) {
  test(`a grant is never revoked: ${kind}`, async (t) => {
    const { kill, release, queue, store, name } = await stage(t, { a: terms, dead: terms, b: terms });
    await release();
    await kill();
    assert.equal((await store.request(ask(name, { ...terms, wait: false }))).state, "busy");
    assert.equal(await queue(), "dead holds, b waits");
  });
}

test("a client behind a proxy that handles logins keeps its place", async (t) => {
  // Such a proxy announces its own connection id.
  t.mock.getter(Session.prototype, "id", () => 4_000_000_000);
  const { store: dying } = await quietStoreOn(t, await server());
  t.mock.restoreAll();
  const { release, queue, mysql, name } = await stage(t, { a: {} });
  const dead = ask(name, { isDroppable: true });
  await dying.request(dead);
  await disconnect(mysql, dying, [dead]);
  await release();
  assert.equal(await queue(), "test holds");
});

test("a client that loses its marked session is told to renew, which keeps its place", async (t) => {
  const { mysql, name, dying, requests, release, queue } = await stage(t, { a: {}, dead: permits(3, 2), b: {} });
  await killMarkedSession(mysql, name);
  await eventually(60_000, "the check", () => dying.checked.includes(requests.dead.requestId));
  await dying.store.renew([requests.dead]);
  await release();
  assert.equal(await queue(), "dead holds, b waits");
});

test("the marked session stays open while it is idle", async (t) => {
  // A weighted waiter has no wake-up lock that would keep the session. The timeout expires before its first poll.
  const entries = { a: {}, dead: permits(3, 2), b: {} };
  const { mysql, name, dying, requests, release, queue } = await stage(t, entries, { idleTimeoutMs: 1 });
  await Promise.all([dying.store.inspect("one"), dying.store.inspect("other")]);
  const marked = "SELECT -kept_until_us AS id FROM holdfast_requests WHERE name = ? AND request_id = ?";
  const [{ id }] = await mysql.query(marked, [name, requests.dead.requestId]);
  const end = t.mock.method(Session.prototype, "end");
  await dying.clock.advance(1);
  const endedMarked = end.mock.calls.map((call) => call.this.locks.markerId === Number(id));
  assert.deepEqual(endedMarked, [false]);
  await release();
  assert.equal(await queue(), "dead holds, b waits");
});

test("a live client that was dropped learns it from its renewal", async (t) => {
  const { mysql, name, dying, requests, release } = await stage(t, { a: {}, dead: {}, b: {} });
  await killMarkedSession(mysql, name);
  await release();
  assert.deepEqual(await dying.store.renew([requests.dead]), [{ state: "gone", reason: "expired" }]);
});

test("a live caller that was dropped queues again, and is then not droppable", async (t) => {
  const { mysql, name, release, other, requests, dying } = await stage(t, { a: {} });
  const locks = await locksOn(t, mysql, { url: dying.relay.url });
  const waiting = locks.acquire(name);
  const markers = async () =>
    (
      await mysql.query(
        "SELECT kept_until_us < 0 AS marked FROM holdfast_requests WHERE name = ? AND token IS NULL ORDER BY position",
        [name],
      )
    ).map(({ marked }) => marked);
  await eventually(60_000, "the request", async () => (await markers()).length === 1);
  await other.store.request((requests.b = ask(name)));
  assert.deepEqual(await markers(), [1, 0]);
  // The client cannot see that the server has ended its session.
  dying.relay.forget("reset");
  await killMarkedSession(mysql, name);
  await release();
  await eventually(60_000, "the second request", async () => (await markers()).join() === "0");
  await other.store.release(name, requests.b.requestId, 1n);
  await (await waiting).release();
});

test("a restart empties no queue, and a waiter that has reconnected keeps its place", async (t) => {
  const { mysql, name, dying, requests } = await stage(t, { a: {}, dead1: {}, dead2: {}, b: {} });
  await mysql.restart();
  assert.deepEqual(await sessionsOf(mysql), []);
  // The leases of waiters, as a keep-alive before the next connection leaves them.
  await mysql.query("UPDATE holdfast_requests SET expires_us = UNIX_TIMESTAMP(NOW(6)) * 1e6 + 1e7 WHERE token IS NULL");
  const { store } = await quietStoreOn(t, mysql);
  await store.release(name, requests.a.requestId, 1n);
  assert.equal(await queueOf(store, name), "dead1 holds, dead2 waits, b waits");
  await dying.store.renew([requests.dead2]);
  await store.release(name, requests.dead1.requestId, 1n);
  assert.equal(await queueOf(store, name), "dead2 holds, b waits");
});
