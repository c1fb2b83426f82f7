/** Late responses, retries and cleanup on scripted nodes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { QuorumAttempt } from "../../../src/engines/redlock/acquire.ts";
import { AskedNodes } from "../../../src/engines/redlock/asked-nodes.ts";
import { RedlockGrant } from "../../../src/engines/redlock/grant.ts";
import { transfer } from "../../../src/engines/redlock/hand-over.ts";
import { nodeLeaseMs, resolveOptions } from "../../../src/engines/redlock/options.ts";
import { releaseVotes } from "../../../src/engines/redlock/release.ts";
import { takeOver } from "../../../src/engines/redlock/take-over.ts";
import { VoteCount } from "../../../src/engines/redlock/vote-count.ts";
import { instant } from "../../../src/runtime/clock.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";
import { busy, DOWN, granted, LEASE_MS, OLD_MS, scriptedNode, SETTINGS, stage, summary } from "./scripted-nodes.ts";

test("a node counts once, and accepts the token only if it has voted and not refused", () => {
  for (const [steps, expected] of [
    ["voted 0 7, voted 0 9, voted 1 7", "won 7"],
    ["withheld 0, voted 0 7, voted 1 7", "open undefined"],
    ["voted 0 7, withheld 0, withheld 1", "open undefined"],
    ["voted 0 7, accepted 0, voted 1 7", "won 7"],
    ["voted 0 6, voted 1 7, accepted 2", "open 7"],
    ["voted 0 6, voted 1 7, refused 0, accepted 0", "open 7"],
    ["voted 0 6, voted 1 7, refused 0, voted 2 8", "lost 7"],
    ["voted 0 6, voted 1 7, refused 0, withheld 2", "lost 7"],
  ]) {
    const count = new VoteCount(3, 2);
    for (const [method, ...args] of steps.split(", ").map((step) => step.split(" ")))
      count[method](...args.map(Number));
    assert.equal(`${count.state} ${count.token}`, expected, steps);
  }
});

test("a late voter is raised without a new timeout, and a node that has lost its vote key cannot accept", async (t) => {
  const { nodes, group, request, respond } = stage();
  const [added, removed] = ["add", "remove"].map((name) => t.mock.method(group.timeouts, name).mock);
  const attempt = observe(QuorumAttempt.run(group, request));
  nodes[2].voteKey = undefined;
  await respond("vote", ["7", "7", "6"]);
  const [, [voteKey]] = await nodes[2].calls.answer("eval", ["refused"]);
  assert.deepEqual(
    [voteKey, summary(attempt.value), added.callCount(), removed.callCount()],
    ["none", [7, 0, 1], 1, 1],
  );
});

test("a response that is not a positive counter is no vote", async () => {
  const { group, request, respond } = stage();
  const attempt = observe(QuorumAttempt.run(group, request));
  await respond("vote", ["0", "0"]);
  assert.equal(attempt.value.state, "silent");
});

test("among five nodes, one old vote shows a holder, and a timeout concerns only the nodes that are silent", async () => {
  for (const [answers, early, late] of [
    [["7", "busy|0|a|", `busy|${OLD_MS}|a|`, DOWN], busy(true), busy(true)],
    [["7", "busy|0|a|", "busy|0|b|", "busy|0|c|"], undefined, busy(false)],
    [["7", "7", "busy|0|a|"], undefined, busy(false)],
  ]) {
    const { clock, nodes, group, request, respond } = stage();
    nodes.push(scriptedNode(3), scriptedNode(4));
    group.settings = resolveOptions(5, { nodeTimeoutMs: 100 });
    const attempt = observe(QuorumAttempt.run(group, request));
    await respond("vote", answers);
    assert.deepEqual(summary(attempt.value), early);
    await clock.advance(100);
    assert.deepEqual(summary(attempt.value), late);
  }
});

test("a renewal awaits a late node unless a majority with votes and correct clocks has responded", async (t) => {
  for (const [change, words] of [
    [{ hasVote: false }, "held"],
    [{ isInStep: false }, "held held"],
  ]) {
    const { clock, nodes, group, parts, request, renewed } = stage();
    Object.assign(nodes[1], change);
    const renewal = observe(parts.renewals.renew(request));
    await renewed(words);
    await clock.advance(1_000);
    assert.equal(renewal.state, "pending");
    const { mock } = t.mock.method(group.timeouts, "remove");
    await nodes[2].calls.answer("eval", ["ok", 0, 0, "held"]);
    assert.deepEqual([renewal.value.answers, mock.callCount()], [["held", "silent", "held"], 1]);
  }
});

test("a vote that arrives late counts after expiry only if a renewal saw it during the lease", async () => {
  for (const wasSeen of [true, false]) {
    const { clock, parts, request, renewed } = stage();
    const voters = new Set([0, 1]);
    const grant = new RedlockGrant(parts, { ...request, voters, lease: { from: instant(clock), ttlMs: 3_000 } });
    voters.add(2);
    if (wasSeen) await Promise.all([grant.renew(), renewed("held held held")]);
    await clock.advance(3_000);
    const renewal = observe(grant.renew());
    await renewed("down held held");
    assert.equal(renewal.state === "fulfilled", wasSeen);
  }
});

test("a failed renewal waits for a quorum only while the nodes may recover and the lease runs", async () => {
  for (const end of [
    ({ group }) => (group.hasQuorum = () => true),
    ({ group }) => (group.mayRecover = () => false),
    ({ clock }) => clock.advance(3_000),
  ]) {
    const staged = granted();
    const changes = new ScriptedCalls();
    Object.assign(staged.group, { hasQuorum: () => false, mayRecover: () => true, change: changes.method("change") });
    const renewal = observe(staged.grant.renew());
    await staged.renewed("down down down");
    for (let count = 0; count < 2; count++) await changes.answer("change");
    await end(staged);
    await changes.answer("change");
    await staged.renewed("held down down");
    assert.match(renewal.error.message, /1 of 3 nodes/);
  }
});

test("a release is retried for the longest lease that was sent, but is not awaited after the deadline", async () => {
  const { clock, nodes, grant, renewed } = granted();
  observe(grant.renew(9_000));
  for (let count = 0; count < 2; count++) await renewed("down down down");
  await clock.advance(3_000);
  await grant.release();
  await assert.rejects(grant.renew(6_000), { reason: "closed" });
  await clock.advance(nodeLeaseMs(9_000, SETTINGS) - 3_001);
  await nodes[0].calls.expect("release");
  await clock.advance(1);
  await nodes[0].calls.expect("later");
});

test("a completed release does not hide a later one of the same name", async () => {
  const { parts, grant, respond } = granted();
  void grant.release();
  parts.releasing.add("x", new Promise(() => {}));
  await respond("release", ["1", "1"]);
  assert.notEqual(parts.releasing.of("x"), undefined);
});

test("a release ends early only with a majority that can vote, and at once if no node was asked", async () => {
  for (const [change, expected] of [
    [{}, "fulfilled"],
    [{ hasVote: false }, "pending"],
    [{ isInStep: false }, "pending"],
  ]) {
    const { clock, nodes, grant, respond } = granted();
    Object.assign(nodes[1], change);
    const release = observe(grant.release());
    await respond("release", ["1", "1"]);
    assert.equal(release.state, expected);
    await clock.advance(LEASE_MS);
    assert.equal(release.state, "fulfilled");
  }
  const { group, parts, request } = stage();
  await releaseVotes(group, parts.releases, { ...request, untilMs: Infinity });
});

test("a holder releases its votes only after every node has answered a successful transfer", async () => {
  const { clock, nodes, grant, transferred } = granted();
  assert.throws(() => grant.handOver(SETTINGS.maxTtlMs + 1), { name: "ConfigError" });
  await Promise.all([grant.handOver(3_000), transferred("passed passed")]);
  const release = observe(grant.release());
  await clock.advance(1_000);
  await nodes[0].calls.expect();
  await nodes[2].calls.answer("eval", ["passed"]);
  await nodes[0].calls.expect("release");
  assert.equal(release.state, "pending");
});

test("a failed transfer is released without waiting for a late node, and for one lease", async () => {
  const { clock, nodes, grant, transferred } = granted();
  observe(grant.handOver(3_000));
  await transferred("free free");
  await clock.advance(LEASE_MS - 1);
  await nodes[0].calls.expect("release", "release");
});

test("only nodes that may vote are needed for a unanimous grant", () => {
  const { nodes, grant } = granted([0, 1]);
  assert.equal(grant.isUnanimous, false);
  nodes[2].hasVote = false;
  assert.equal(grant.isUnanimous, true);
});

test("a transfer is repeated while the nodes may recover, and reports a taker that has since released", async () => {
  const { group, request, respond, transferred } = stage();
  group.mayRecover = () => true;
  const result = observe(transfer(group, request));
  for (let round = 0; round < 4; round++) await transferred("down down passed");
  await respond("eval", [["free", 0, 0, "taker"], DOWN, ["passed"]]);
  assert.deepEqual([result.value.state, result.value.rival], ["split", "taker"]);
});

const SPEC = { name: "x", ttlMs: 3_000, graceMs: 0, client: {} };

test("a takeover without a majority fails, and its undo is retried", async () => {
  const { clock, parts, respond, transferred } = stage();
  const outcome = observe(takeOver(parts, SPEC, 7n));
  for (let round = 0; round < 3; round++) await transferred("passed down down");
  assert.match(outcome.error.message, /did not confirm/);
  await respond("eval", [DOWN]);
  await clock.advance(100);
  await respond("eval", [[]]);
});

test("a takeover outlasts a rival that may still undo, and its release serves the waiters", async () => {
  for (const [words, mode] of [
    ["passed passed passed", "next"],
    ["passed free free", "wake"],
  ]) {
    const { clock, parts, respond, transferred } = stage();
    const outcome = observe(takeOver(parts, SPEC, 7n));
    for (let attempt = 0; attempt < 2; attempt++) {
      await transferred("passed taken|a.successor-8 down");
      await respond("eval", [[], [], []]);
      await clock.block(OLD_MS - 1);
    }
    await transferred(words);
    void outcome.value?.release();
    assert.equal((await respond("release", ["1"]))[0][1], mode);
  }
});

test("a node has answered only once every command to it has", () => {
  const [asked, log] = [new AskedNodes(), []];
  for (const step of ["answered", "asked", "asked", "answered", "answered"]) {
    asked[step]("node");
    asked.whenAnswered("node", () => log.push("go"));
    log.push(asked.isAnswered("node"));
  }
  assert.equal(log.join(" "), "go true false false false go go go go true");
});
