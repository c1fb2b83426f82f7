/** The Lua scripts of one node, against a real Redis. */
import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { startRedis, type RedisServer } from "../../../servers/redis.ts";
import {
  ADMIT,
  ANNOUNCE,
  EVICT,
  DELETE_NAMES,
  HIGHEST_COUNTER,
  IDENTIFY,
  INSPECT,
  LOCK_PREFIX,
  lockKey,
  NODE_KEY,
  TRANSFER,
  RAISE,
  RENEW,
  START_WAIT,
  VOTE,
  VOTE_KEY,
  voteWaitKeys,
  waitKey,
} from "../../../src/engines/redlock/scripts.ts";
import type { Script } from "../../../src/clients/redis/script.ts";

const KEY = "key-1";
const TTL = "60000";
/** Reaches back beyond 1970, so that counters start at 1. */
const REMEMBER = 2 * Date.now();
const CLIENT = '{"clientId":"c","host":"h","pid":1}';
let server: RedisServer;

before(async () => {
  server = await startRedis({ clock: true });
});
after(async () => await server.stop());
beforeEach(async () => {
  await server.setClockOffset(0);
  await server.command("FLUSHALL");
  await admit("id-1", KEY, 0);
});

async function run(script: Script, keys: readonly string[], args: readonly (string | number)[]): Promise<unknown[]> {
  const all = script.checksConnection ? [...keys, "connection"] : keys;
  return (await server.command("EVAL", script.source, all.length, ...all, ...args)) as unknown[];
}

/** As for a node that is seen for the first time, or was restarted. */
async function admit(id: string, key: string, floor: number): Promise<unknown> {
  const [members] = (await server.command("HMGET", NODE_KEY, "members")) as [string | null];
  await run(IDENTIFY, [NODE_KEY], [`run of ${id}`, id, "0", ""]);
  return (await run(ADMIT, [NODE_KEY], [id, members ?? "", `run of ${id}`, TTL, "list", key, floor]))[0];
}

interface VoteOptions {
  name?: string;
  key?: string;
  leaseMs?: number;
  proposal?: number;
  rememberMs?: number;
}

/** The answers to votes and releases, in one run. */
async function vote(names: readonly string[], key: string, calls: readonly (readonly (string | number)[])[]) {
  const reply = await run(VOTE, [VOTE_KEY, ...names], [key, ...calls.flat()]);
  return String(reply).split("\n").slice(1);
}

const digits = (counter: number): string => String(counter).padStart(16, "0");

function asking(requestId: string, leaseMs = 60_000, proposal = 0, rememberMs = REMEMBER): (string | number)[] {
  return [`${requestId}|`, leaseMs + rememberMs, digits(proposal), `${leaseMs}||${CLIENT}`];
}

/** `["vote", counter]`, `["busy", age, channel]` or another verdict alone. */
async function acquire(requestId: string, options: VoteOptions = {}): Promise<unknown[]> {
  const { name = "a", key = KEY, leaseMs, proposal, rememberMs } = options;
  const [answer] = await vote([lockKey(name)], key, [asking(requestId, leaseMs, proposal, rememberMs)]);
  if (/^\d+$/.test(answer ?? "")) return ["vote", Number(answer)];
  return String(answer)
    .split("|")
    .map((word) => (/^\d+$/.test(word) ? Number(word) : word));
}

async function raise(requestId: string, token: number, key = KEY): Promise<unknown> {
  return (await run(RAISE, [lockKey("a"), NODE_KEY], [key, requestId, digits(token)]))[0];
}

async function renew(requestId: string, token: number | string, leaseMs = 60_000, key = KEY): Promise<unknown[]> {
  const [verdict, , , ...answers] = await run(
    RENEW,
    [NODE_KEY, lockKey("a")],
    [key, REMEMBER, requestId, leaseMs, token, CLIENT],
  );
  return [verdict, ...answers];
}

async function release(requestId: string, wake = "drop"): Promise<boolean> {
  return (await vote([lockKey("a")], KEY, [[`${requestId}|`, wake]]))[0] === "1";
}

/** No counter is above this one. */
async function highest(): Promise<number> {
  const [, seconds, micros, , high] = await run(HIGHEST_COUNTER, [NODE_KEY], []);
  return Math.max(Number(high), (Number(seconds) + 1) * 1_000_000 + Number(micros));
}

async function leaseMs(): Promise<number> {
  return Number((await server.command("GET", lockKey("a"))).split("|")[5]);
}

test("acquire: one vote at a time, and the counter increases by one or to the proposal", async () => {
  assert.deepEqual(await acquire("x.1"), ["vote", 1]);
  await server.setClockOffset(30_000);
  const [verdict, ageMs, channel] = await acquire("y.1");
  assert.deepEqual([verdict, channel], ["busy", "x"]);
  assert.ok(ageMs >= 29_000 && ageMs < 60_000);
  assert.equal(await release("x.1"), true);
  assert.deepEqual(await acquire("x.2", { proposal: 1_000 }), ["vote", 1_000]);
  assert.equal(await release("x.2"), true);
  assert.deepEqual(await acquire("y.1", { proposal: 7 }), ["vote", 1_001]);
});

test("no counter exceeds the bound that a node reports", async () => {
  const micros = Date.now() * 1_000;
  for (const [n, proposal] of [5_000, micros, micros + 900_000, micros + 60_000_000].entries()) {
    const [, counter] = await acquire(`x.${n}`, { proposal });
    assert.ok((await highest()) >= counter);
    await release(`x.${n}`);
  }
});

test("acquire: a late vote changes neither the lease nor the counter of its own request", async () => {
  assert.deepEqual(await renew("x.1", 50, 60_000), ["ok", "joined"]);
  const record = await server.command("GET", lockKey("a"));
  assert.deepEqual(await acquire("x.1", { leaseMs: 1_000, proposal: 70 }), ["vote", 50]);
  assert.equal(await server.command("GET", lockKey("a")), record);
});

test("acquire: a lease expires on the node's clock", async () => {
  await acquire("x.1", { leaseMs: 60_000 });
  assert.equal((await acquire("y.1"))[0], "busy");
  await server.setClockOffset(60_001);
  assert.deepEqual(await acquire("y.1"), ["vote", 2]);
});

test("acquire: a vote requires the vote key, unless the restart guard is off", async () => {
  assert.deepEqual(await acquire("x.1", { key: "key-2" }), ["no-vote"]);
  await server.command("DEL", NODE_KEY, VOTE_KEY);
  assert.deepEqual(await acquire("x.1"), ["no-vote"]);
  assert.equal((await acquire("x.1", { key: "" }))[0], "vote");
});

test("acquire: a proposal that is ahead of the node's clock does not raise the counter beyond it", async () => {
  const [, counter] = await acquire("x.1", { proposal: (Date.now() + 60_000) * 1_000 });
  assert.ok(counter <= (Date.now() + 1_000) * 1_000);
});

test("acquire: a node whose clock is 30 minutes fast starts a new name at the proposal", async () => {
  await server.setClockOffset(1_800_000);
  const proposal = Date.now() * 1_000;
  assert.deepEqual(await acquire("x.1", { proposal, rememberMs: 3_600_000 }), ["vote", proposal]);
});

test("acquire: a counter in microseconds keeps every digit", async () => {
  const later = 4 * 365 * 86_400_000;
  const proposal = (Date.now() + later) * 1_000 + 1;
  await server.setClockOffset(later);
  assert.deepEqual(await acquire("x.1", { proposal }), ["vote", proposal]);
  await release("x.1");
  assert.deepEqual(await acquire("x.2"), ["vote", proposal + 1]);
  assert.ok((await highest()) > proposal);
});

test("raise: applies only to the request's own unexpired lock, and only to a lower counter", async () => {
  await acquire("x.1");
  assert.equal(await raise("y.1", 9), "refused");
  assert.equal(await raise("x.1", 9, "key-2"), "refused");
  assert.equal(await raise("x.1", 9), "accepted");
  assert.equal(await raise("x.1", 9), "refused");
  assert.equal(await raise("x.1", 8), "refused");
  assert.equal(await raise("x.1", 9_000_000), "accepted");
  assert.ok((await highest()) >= 9_000_000);
  await server.setClockOffset(60_001);
  assert.equal(await raise("x.1", 9_000_001), "refused");
  assert.deepEqual(await acquire("y.1"), ["vote", 9_000_001]);
});

test("renew: extends the request's own lock and never shortens it", async () => {
  await acquire("x.1", { leaseMs: 60_000 });
  assert.deepEqual(await renew("x.1", 1, 100), ["ok", "held"]);
  assert.equal(await leaseMs(), 60_000);
  assert.deepEqual(await renew("x.1", 1, 90_000), ["ok", "held"]);
  assert.equal(await leaseMs(), 90_000);
  assert.deepEqual(await renew("x.1", 1, 1_000, "key-2"), ["no-vote"]);
});

test("renew: on request, a missing lock is restored as a vote with at least its token", async () => {
  assert.deepEqual(await renew("x.1", "0"), ["ok", "missing"]);
  assert.deepEqual(await renew("x.1", 50), ["ok", "joined"]);
  assert.deepEqual(await renew("x.1", 50), ["ok", "held"]);
  await release("x.1");
  assert.deepEqual(await acquire("y.1"), ["vote", 51]);
  assert.deepEqual(await renew("x.1", 50), ["ok", "lost"]);
  await release("y.1");
  assert.deepEqual(await renew("x.1", 9_000_000), ["ok", "joined"]);
  assert.ok((await highest()) >= 9_000_000);
});

test("release: removes only the request's own lock, is idempotent, and keeps the counter", async () => {
  await acquire("x.1", { proposal: 41 });
  assert.equal(await release("y.1"), false);
  assert.equal((await acquire("y.1"))[0], "busy");
  assert.equal(await release("x.1"), true);
  assert.equal(await release("x.1"), false);
  assert.deepEqual(await acquire("y.1"), ["vote", 42]);
});

test("votes and releases of one run are executed in order", async () => {
  const names = [lockKey("a"), lockKey("a"), lockKey("a"), lockKey("b")];
  const calls = [asking("x.1", 1_000, 7), ["x.1|", "wake"], asking("y.1"), asking("y.1", 60_000, 9)];
  assert.deepEqual(await vote(names, KEY, calls), [digits(7), "1", digits(8), digits(9)]);
  assert.equal((await acquire("x.1"))[0], "busy");
});

test("announce: returns the remaining lease and stores the waiting processes", async () => {
  const announce = async (channel: string, lastingMs: string): Promise<unknown[]> =>
    (await run(ANNOUNCE, [lockKey("a"), waitKey("a")], [channel, lastingMs, "{}", 2])).slice(3);
  assert.deepEqual(await announce("y", "60000"), [0]);
  await acquire("x.1");
  assert.ok(Number((await announce("y", "60000"))[0]) > 500);
  await announce("z", "60000");
  await announce("over", "60000"); // there is no room for a third
  await announce("z", "0");
  assert.equal(await release("x.1", "wake"), true);
  assert.deepEqual(await server.command("HKEYS", waitKey("a")), ["y"]);
  await announce("brief", "20");
  await pause(30);
  await announce("late", "60000");
  assert.deepEqual(((await server.command("HKEYS", waitKey("a"))) as string[]).sort(), ["late", "y"]);
});

test("evict: by token, and the victim learns why", async () => {
  const evict = async (token: number): Promise<unknown> =>
    (await run(EVICT, [lockKey("a"), waitKey("a"), NODE_KEY], [token, REMEMBER, "wakeup:", "a"]))[0];
  await acquire("x.1", { proposal: 5 });
  assert.equal(await evict(4), 0);
  assert.equal(await evict(5), 1);
  assert.equal(await evict(5), 0);
  assert.deepEqual(await renew("x.1", 5), ["ok", "evicted"]);
  assert.deepEqual(await acquire("y.1"), ["vote", 6]);
  assert.deepEqual(await renew("x.1", 5), ["ok", "evicted"]);
});

test("evict: every evicted request learns the reason, not only the latest", async () => {
  const evict = async (token: number): Promise<unknown> =>
    (await run(EVICT, [lockKey("a"), waitKey("a"), NODE_KEY], [token, REMEMBER, "wakeup:", "a"]))[0];
  for (let turn = 0; turn < 5; turn++) {
    const [, token] = await acquire(`x.${turn}`);
    assert.equal(await evict(Number(token)), 1);
  }
  for (let turn = 0; turn < 5; turn++) assert.deepEqual(await renew(`x.${turn}`, 1), ["ok", "evicted"]);
  assert.deepEqual(await renew("x", 50), ["ok", "joined"], "no request id is a part of another");
});

test("inspect: returns the record and the waiters", async () => {
  await acquire("x.1", { proposal: 5 });
  await run(ANNOUNCE, [lockKey("a"), waitKey("a")], ["y", "60000", '{"waiting":[]}', 9]);
  const [record, , channel, announcement] = (await run(INSPECT, [NODE_KEY, lockKey("a"), waitKey("a")], []))[3];
  assert.match(record, /^x\.1\|0{15}5\|1\|\d+\|\d+\|60000\|\|\{"clientId"/);
  assert.equal(channel, "y");
  assert.match(announcement, /^\d+\|\{"waiting":\[\]\}$/);
});

test("identify: once for each process; after a restart with data the node has no vote, and keeps its former id", async () => {
  const identify = async (runId: string, id: string): Promise<unknown> => {
    await run(IDENTIFY, [NODE_KEY], [runId, id, "0", ""]);
    return await server.command("HMGET", NODE_KEY, "id", "former_id", "key");
  };
  assert.deepEqual(await identify("run of id-1", "id-2"), ["id-1", null, KEY]);
  assert.deepEqual(await identify("run-2", "id-2"), ["id-2", "id-1", null]);
  assert.deepEqual(await identify("run-3", "id-3"), ["id-3", "id-1", null]);
});

test("admit: new names start above the floor; only a node that is unchanged since it was read is admitted", async () => {
  assert.equal((await run(ADMIT, [NODE_KEY], ["id-2", "list", "run-1", TTL, "list", "key-2", "9"]))[0], 0);
  assert.equal((await run(ADMIT, [NODE_KEY], ["id-1", "older", "run-1", TTL, "list", "key-2", "9"]))[0], 0);
  assert.equal(await admit("id-2", "key-2", 9_000_000), 1);
  assert.deepEqual(await acquire("x.1", { key: "key-2" }), ["vote", 9_000_001]);
});

test("delete-names: a server that was restarted with data loses its names; one with a vote keeps them", async () => {
  const names = Array.from({ length: 50 }, (_, n) => `name ${n}`);
  await Promise.all(names.map((name) => acquire("x.1", { name })));
  const forget = async (runId: string): Promise<unknown> => {
    let cursor: unknown = "0";
    do [cursor] = await run(DELETE_NAMES, [NODE_KEY], [runId, String(cursor), `${LOCK_PREFIX}*`, "10"]);
    while (cursor !== "0");
    return ((await server.command("KEYS", `${LOCK_PREFIX}*`)) as unknown[]).length;
  };
  assert.equal(await forget("run of id-1"), 50);
  assert.equal(await forget("run-2"), 0);
});

test("admit: a server that is no longer a member loses its id", async () => {
  assert.equal((await run(ADMIT, [NODE_KEY], ["id-1", "list", "run-1", TTL, "newer", "", "0"]))[0], 1);
  assert.deepEqual(await server.command("HMGET", NODE_KEY, "id", "run", "key", "replaced"), [
    null,
    null,
    null,
    "run-1",
  ]);
  assert.deepEqual(await acquire("x.1"), ["no-vote"]);
});

test("incident 21: a deleted name starts above its last counter", async () => {
  const rememberMs = 60_000;
  const proposal = (Date.now() + 900) * 1_000;
  await acquire("x.1", { proposal, rememberMs, leaseMs: 100 });
  await acquire("x.1", { name: "b", proposal, rememberMs, leaseMs: 100 });
  await server.setClockOffset(200_000);
  assert.equal(await server.command("EXISTS", lockKey("a"), lockKey("b")), 0);
  const [, counter] = await acquire("y.1", { name: "b", rememberMs });
  assert.ok(Number(counter) > proposal);
  // The bound does not follow a clock that goes back.
  await server.setClockOffset(-200_000);
  assert.ok(Number((await acquire("y.1", { name: "c", rememberMs }))[1]) > Number(counter));
});

test("start-wait: the first client starts the quarantine, and later ones read the remaining time", async () => {
  const startWait = async (): Promise<number> =>
    Number((await run(START_WAIT, voteWaitKeys("id-2"), ["60000", "600000"]))[3]);
  assert.equal(await startWait(), 60_000);
  await pause(20);
  const leftMs = await startWait();
  assert.ok(leftMs > 0 && leftMs < 60_000);
  await server.setClockOffset(60_001);
  assert.equal(await startWait(), 0);
});

test("incident 131: a late copy of a transfer does not shorten the lease", async () => {
  const renew = async (id: string) =>
    (await run(RENEW, [NODE_KEY, lockKey("a")], [KEY, REMEMBER, id, 60_000, "7", CLIENT]))[3];
  const transfer = async (from: string, to: string) =>
    (
      await run(TRANSFER, [lockKey("a"), NODE_KEY], [KEY, REMEMBER, from, to, "8".padStart(16, "0"), 30_000, CLIENT])
    )[0];
  assert.equal(await renew("one"), "joined");
  assert.equal(await transfer("one", "two"), "passed");
  assert.equal(await transfer("one", "three"), "taken|two");
  assert.equal(await renew("two"), "held");
  const renewed = await server.command("GET", lockKey("a"));
  assert.equal(await transfer("one", "two"), "passed");
  assert.equal(await server.command("GET", lockKey("a")), renewed);
});

test("a server that was replaced after the client read it receives no new id, except from a client that has seen the replacement", async () => {
  const list = String(await server.command("HGET", NODE_KEY, "members"));
  await run(ADMIT, [NODE_KEY], ["id-1", list, "run of id-1", TTL, "newer list", "", 0]);
  const idAfter = async (replacedRun: string): Promise<unknown> => {
    await run(IDENTIFY, [NODE_KEY], ["run of id-1", "id-2", "1", replacedRun]);
    return await server.command("HGET", NODE_KEY, "id");
  };
  assert.equal(await idAfter(""), null);
  assert.equal(await idAfter("run of id-1"), "id-2");
});
