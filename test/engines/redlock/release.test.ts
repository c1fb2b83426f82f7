/** When a release resolves, given which nodes have responded. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { AskedNodes } from "../../../src/engines/redlock/asked-nodes.ts";
import { releaseVotes } from "../../../src/engines/redlock/release.ts";
import { startRelay } from "../redis/relay.ts";
import { eventually } from "../redis/stage.ts";
import { threeNodes } from "./deployment.ts";

/** Releases a lock on those of three nodes that were asked. The test supplies their responses. */
function startRelease(...asked) {
  const askedNodes = new AskedNodes();
  const calls = [];
  for (const state of asked) {
    const node = { hasVote: true, isInStep: true, ...state, call: (call) => calls.push(call), callWhenConnected() {} };
    askedNodes.asked(node);
    askedNodes.answered(node);
  }
  const group = { settings: { nodes: 3, quorum: 2 }, isInStep: (node) => node.isInStep };
  const retries = { release: (send) => send().catch(() => new Promise(() => {})) };
  const release = { name: "n", requestId: "r", askedNodes, untilMs: Infinity, mode: "wake" };
  const released = releaseVotes(group, retries, release);
  assert.equal(calls.length, asked.length, "the release is sent to every node at once");
  return { calls, isResolved: () => Promise.race([released.then(() => true), turn(false)]) };
}

test("a release resolves without the slowest of three nodes", async () => {
  const { calls, isResolved } = startRelease({}, {}, {});
  calls[0].done("1");
  assert.equal(await isResolved(), false);
  calls[2].done("1");
  assert.equal(await isResolved(), true);
});

for (const [title, third] of Object.entries({
  "was down during the request": [],
  "is quarantined after a restart": [{ hasVote: false }],
  "has a wrong clock": [{ isInStep: false }],
})) {
  test(`a release waits for both other nodes if one ${title}`, async () => {
    const { calls, isResolved } = startRelease({}, {}, ...third);
    calls[2]?.done("0");
    calls[0].done("1");
    assert.equal(await isResolved(), false);
    calls[1].done("1");
    assert.equal(await isResolved(), true);
  });
}

test("a node that never voted makes up for one that has failed since", async () => {
  const { calls, isResolved } = startRelease({}, {});
  calls[0].done("1");
  calls[1].failed(new Error("down"));
  assert.equal(await isResolved(), true);
});

test("tryAcquire follows an unawaited release whose script was missing", async (t) => {
  const deployment = await threeNodes(t);
  const relays = await Promise.all(deployment.servers.map(({ port }) => startRelay(t, port)));
  const locks = await deployment.connect({ urls: relays.map(({ url }) => url) });
  const lock = await locks.acquire("name");
  await locks.query();
  for (const relay of relays) {
    relay.missNextScript();
    relay.silence();
  }
  const sent = relays.map((relay) => relay.sent.length);
  const calls = Promise.all([lock.release(), locks.tryAcquire("name")]);
  await eventually("both are sent", () =>
    relays.every((relay, n) => relay.sent.slice(sent[n]).match(/evalsha/g)?.length >= 2),
  );
  for (const relay of relays) relay.resume();
  assert.notEqual((await calls)[1], null);
});
