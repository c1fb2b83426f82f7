/** A release passes the lock to the oldest claim. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Redis } from "ioredis";
import { eventually } from "../../../engine-kit/expect.ts";
import { Claim } from "../../../src/engines/redlock/claim.ts";
import { ClockGuard } from "../../../src/engines/redlock/clock-guard.ts";
import {
  ANNOUNCE,
  CHANNEL_PREFIX,
  claimsKey,
  lockKey,
  VOTE,
  VOTE_KEY,
  waitKey,
} from "../../../src/engines/redlock/scripts.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { AdjustableClock } from "../../../src/testing/pausable-clock.ts";
import { startDeployment } from "./deployment.ts";

let deployment;
before(async () => (deployment = await startDeployment(3, { settings: { maxTtlMs: 60_000, nodeTimeoutMs: 3_000 } })));
after(() => deployment.stop());

/** One node on which "holder.1" holds a name, and on which the processes "a" and "b" are subscribed. */
async function heldNode(t) {
  const [server] = deployment.servers;
  const { name } = t;
  const voteKey = await server.command("GET", VOTE_KEY);
  const subscriber = new Redis(server.adminUrl);
  t.after(() => subscriber.disconnect());
  const messages = [];
  subscriber.on("message", (channel, text) => messages.push(`${channel.at(-1)} ${text.replace(/(,.*|\|[^|]*)$/, "")}`));
  await subscriber.subscribe(`${CHANNEL_PREFIX}a`, `${CHANNEL_PREFIX}b`);
  const vote = (...args) => server.command("EVAL", VOTE.source, 2, VOTE_KEY, lockKey(name), ...args);
  const keys = [lockKey(name), waitKey(name), claimsKey(name)];
  const announce = (channel, who, ...claim) =>
    server.command("EVAL", ANNOUNCE.source, 3, ...keys, channel, 600_000, JSON.stringify(who), 256, ...claim);
  const next = Number((await vote(voteKey, "holder.1|", 900_000, 0, "600000||{}")).split("\n")[1]) + 1;
  return {
    next,
    announce,
    claim: (channel, ticket, { freshMs = 600_000, key = voteKey, leaseMs = 600_000 } = {}) =>
      announce(
        channel,
        { claims: true, only: `${channel}.1` },
        `${channel}.1|`,
        freshMs,
        `${ticket}|${key}|900000|${leaseMs}|{}`,
      ),
    /** Resolves to what was published. */
    async release(id = "holder.1", mode = ["wake"], key = voteKey) {
      await vote(key, `${id}|`, ...mode);
      await subscriber.ping();
      return messages
        .splice(0)
        .filter((text) => !text.includes("probe"))
        .sort((left, right) => left.localeCompare(right));
    },
    record: async () => (await server.command("GET", lockKey(name))).split("|"),
    leftovers: () => server.command("EXISTS", waitKey(name), claimsKey(name)),
  };
}

test("claims are served once each, by ticket, with increasing counters", async (t) => {
  const node = await heldNode(t);
  await node.claim("a", 10);
  await node.claim("b", 9);
  assert.deepEqual(await node.release(), [`b vote|${node.next}`]);
  assert.deepEqual(await node.release("holder.1", ["next", 0]), []);
  assert.deepEqual(await node.release("b.1", ["next", node.next + 5]), [`a vote|${node.next + 5}`]);
  assert.deepEqual(await node.release("a.1", ["next", 0]), []);
  assert.equal(await node.leftovers(), 0);
});

test("claims that are disconnected, dropped or made under another member list are skipped", async (t) => {
  const node = await heldNode(t);
  await node.claim("gone", 1);
  await node.claim("a", 2, { key: "former" });
  await node.claim("b", 3);
  await node.release("b.1", ["drop"]);
  assert.deepEqual(await node.release(), ["a released|3", "b released|3"]);
  assert.equal((await node.record()).length, 1);
});

test("an old claim receives a brief reservation, and the others learn when it ends", async (t) => {
  const node = await heldNode(t);
  await node.claim("a", 1, { freshMs: 0 });
  await node.claim("b", 2);
  assert.deepEqual(await node.release(), ["a vote|0", "b expires|250"]);
  assert.equal((await node.record())[5], "250");
});

test("waiters learn that the next holder has a shorter lease", async (t) => {
  const node = await heldNode(t);
  await node.claim("a", 1, { leaseMs: 700 });
  await node.claim("b", 2);
  assert.deepEqual(await node.release(), [`a vote|${node.next}`, "b expires|700"]);
});

test("while a waiter makes no claims, all waiters compete", async (t) => {
  const node = await heldNode(t);
  await node.claim("a", 1);
  await node.announce("b", { clientId: "earlier release" });
  assert.deepEqual(await node.release(), ["a released|2", "b released|2"]);
});

test("a node whose vote key has changed serves no claim", async (t) => {
  const node = await heldNode(t);
  await node.claim("a", 1, { key: "former" });
  assert.deepEqual(await node.release("holder.1", ["wake"], "former"), ["a released|1"]);
});

test("a claim wins only with a majority for one token that passes both guards", () => {
  const guard = new ClockGuard({ maxSkewMs: 250, quarantineMs: 60_000 });
  for (const index of [0, 1]) guard.sample(index, 0, 1, 1_000);
  const group = {
    clock: systemClock,
    settings: { quorum: 2 },
    isInStep: (node) => !node.isOutOfStep,
    isAhead: ({ index }, atMs) => guard.isAhead(index, 100, atMs),
  };
  const first = { index: 0, voteKey: "key" };
  const second = { index: 1, voteKey: "key" };
  const tokenWith = (change, node = second, counter = 7) => {
    const claim = new Claim(group, { requestId: "id" });
    const vote = { requestId: "id", voteKey: "key", counter, atMs: 1_100 };
    claim.voted(first, vote);
    claim.voted(node, { ...vote, ...change });
    return claim.majority()?.token;
  };
  assert.equal(tokenWith({}), 7);
  for (const change of [{ counter: 8 }, { requestId: "earlier" }, { voteKey: "former" }, { atMs: 1_400 }])
    assert.equal(tokenWith(change), undefined, JSON.stringify(change));
  assert.equal(tokenWith({}, first), undefined);
  assert.equal(tokenWith({}, { ...second, isOutOfStep: true }), undefined);
  assert.equal(tokenWith({}, second, 0), undefined);
});

test("a ticket ignores the client's wall clock, and an aborted waiter leaves nothing behind", async () => {
  const [server] = deployment.servers;
  const lock = await (await deployment.connect()).acquire("aborted");
  const behind = await deployment.connect({ clock: new AdjustableClock(-3_600_000) });
  const abort = new AbortController();
  const waiting = assert.rejects(behind.acquire("aborted", { signal: abort.signal }));
  let claim;
  await eventually(
    30_000,
    "a claim",
    async () => ([claim] = await server.command("HVALS", claimsKey("aborted"))).length > 0,
  );
  assert.ok(Math.abs(claim.split("|")[2] / 1_000 - Date.now()) < 600_000);
  abort.abort();
  await waiting;
  await behind.close();
  assert.equal(await server.command("EXISTS", claimsKey("aborted"), waitKey("aborted")), 0);
  await lock.release();
});
