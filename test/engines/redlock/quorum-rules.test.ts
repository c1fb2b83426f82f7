/** Attempts, renewals, releases and transfers on three scripted nodes: which responses count as a majority. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { QuorumAttempt } from "../../../src/engines/redlock/acquire.ts";
import { transfer } from "../../../src/engines/redlock/hand-over.ts";
import { nodeLeaseMs } from "../../../src/engines/redlock/options.ts";
import { sendToQuorum } from "../../../src/engines/redlock/quorum.ts";
import { RECONNECT_MS } from "../../../src/engines/redlock/reconnect-allowance.ts";
import { releaseVotes } from "../../../src/engines/redlock/release.ts";
import { takeOver } from "../../../src/engines/redlock/take-over.ts";
import { observe } from "../../core/scripted-calls.ts";
import { busy, DOWN, granted, KEYS, LEASE_MS, OLD_MS, SETTINGS, stage, START_MS, summary } from "./scripted-nodes.ts";

test("the outcome of an attempt, for each kind of response", async () => {
  for (const [answers, expected] of [
    [["7"], undefined],
    [
      ["7", "7"],
      [7, 0, 1],
    ],
    [
      ["7", "7", "7"],
      [7, 0, 1, 2],
    ],
    [
      ["7", "7", "8"],
      [7, 0, 1],
    ],
    [
      ["7", "busy|0|a|", "7"],
      [7, 0, 2],
    ],
    [["busy|0|a|x|y", "busy|0|a|x|y"], busy(true, "x|y")],
    [["busy|0|a|", "busy|0|b|"], undefined],
    [["busy|0|a|", DOWN], undefined],
    [["7", `busy|${OLD_MS}|a|`, "busy|0|b|"], busy(false)],
    [["7", DOWN, `busy|${OLD_MS - 1}|a|`], busy(false)],
    [["7", DOWN, `busy|${OLD_MS}|a|`], busy(true)],
    [[DOWN, DOWN], { state: "silent", why: "node0: down; node1: down", outdated: false }],
  ] as const) {
    const { nodes, group, request, respond } = stage();
    const attempt = observe(QuorumAttempt.run(group, request));
    assert.equal(request.askedNodes.isAnswered(nodes[0]), false);
    const [args] = await respond("vote", answers);
    assert.deepEqual(args, ["id|", String(LEASE_MS + SETTINGS.rememberMs), "0000000000005000", `${LEASE_MS}||me`]);
    assert.deepEqual(summary(attempt.value), expected, JSON.stringify(answers));
    assert.equal(request.askedNodes.isAnswered(nodes[0]), true);
  }
});

test("a node without a vote, a counter or a correct clock does not complete a majority", async () => {
  for (const [change, answer, why, outdated] of [
    [{ hasVote: false }, undefined, /not allowed/, true],
    [{ hasVote: false, connected: false }, undefined, /node1: refused/, false],
    [{}, "no-vote", /not allowed/, true],
    [{}, "end", /exhausted/, false],
    [{ isInStep: false }, "7", /clock.*refused/, false],
  ] as const) {
    const { nodes, group, request, respond } = stage();
    Object.assign(nodes[1], change);
    Object.assign(nodes[2], { hasVote: false, connected: false });
    const attempt = QuorumAttempt.run(group, request);
    await (answer === undefined ? nodes[0].calls.expect() : respond("vote", ["7", answer]));
    assert.match((await attempt).why, why);
    assert.equal((await attempt).outdated, outdated);
  }
});

test("a clock that a later response discredits fails the attempt only if its node voted", async () => {
  for (const [suspect, state, outdated] of [
    [0, "silent", false],
    [2, "won", undefined],
  ] as const) {
    const { nodes, group, request, respond } = stage();
    const attempt = observe(QuorumAttempt.run(group, request));
    await respond("vote", ["7"]);
    nodes[suspect].isInStep = false;
    await nodes[1].calls.answer("vote", "7");
    assert.deepEqual([attempt.value.state, attempt.value.outdated], [state, outdated]);
  }
});

test("a lower counter counts only once the node has raised it", async () => {
  for (const [votes, reply, expected] of [
    [["6", "7", DOWN], ["accepted"], [7, 0, 1]],
    [["6", "7", DOWN], ["refused"], busy(false)],
    [["6", "7", DOWN], DOWN, busy(false)],
    [["6", "7", DOWN], undefined, busy(false)],
    [["6", "7", "7"], ["accepted"], [7, 0, 1, 2]],
    [["6", "7", "7"], ["refused"], [7, 1, 2]],
  ] as const) {
    const { clock, nodes, group, request, respond } = stage();
    const attempt = observe(QuorumAttempt.run(group, request));
    await clock.advance(50);
    await respond("vote", votes);
    await nodes[1].calls.expect();
    await clock.advance(99);
    if (reply === undefined) await clock.advance(1);
    else assert.deepEqual(await respond("eval", [reply]), [KEYS, ["key", "id", "0000000000000007"]]);
    assert.deepEqual(summary(attempt.value), expected);
    assert.equal(attempt.value.from?.monoMs ?? START_MS, START_MS);
  }
});

test("a late node is awaited while no majority has responded, or for part of the lease while it is busy", async () => {
  for (const [responses, isAnswering, attemptMs, renewalMs] of [
    [2, false, 100, 100],
    [2, true, 1_000, 500],
    [1, false],
  ] as const) {
    const [voting, renewing] = [stage(), stage()];
    const attempt = observe(QuorumAttempt.run(voting.group, { ...voting.request, leaseMs: 3_000 }));
    const renewal = observe(renewing.parts.renewals.renew({ ...renewing.request, leaseMs: 3_000 }));
    void renewing.parts.renewals.renew({ ...renewing.request, leaseMs: 30_000 });
    await voting.respond("vote", ["7", "busy|0|a|"].slice(0, responses));
    await renewing.renewed(responses === 2 ? "held held" : "held down");
    for (const [{ clock, nodes }, outcome, endMs] of [
      [voting, attempt, attemptMs],
      [renewing, renewal, renewalMs],
    ] as const) {
      nodes[2].isAnswering = isAnswering;
      await clock.advance((endMs ?? 5_000) - 1);
      assert.equal(outcome.state, "pending");
      await clock.advance(1);
      assert.equal(outcome.state, endMs === undefined ? "pending" : "fulfilled");
    }
    assert.notEqual(attempt.value?.state, "silent");
  }
});

test("a node with a wrong clock neither confirms nor restores a lock, and a released lock is not renewed", async () => {
  const { nodes, parts, request, renewed } = stage();
  nodes[0].isInStep = nodes[1].isInStep = nodes[2].hasVote = false;
  const renewal = parts.renewals.renew(request);
  assert.deepEqual((await renewed("held evicted"))[1], [SETTINGS.rememberMs, "id", LEASE_MS, 0, "me"].map(String));
  assert.deepEqual((await renewal).answers, ["silent", "evicted", "silent"]);
  const late = parts.renewals.renew(request);
  assert.equal(request.askedNodes.release().length, 2);
  assert.deepEqual((await late).answers, ["silent", "silent", "silent"]);
});

for (const [afterMs, voters, rounds, expected] of [
  [1_000, [0, 1], ["lost held held"], "renewed"],
  [1_000, [0, 1], ["held joined down", "held held down"], "renewed"],
  [1_000, [0, 1], ["held joined joined", "held lost missing"], "failed"],
  [1_000, [0, 1], ["held lost lost"], "expired"],
  [1_000, [0, 1], ["held held evicted"], "evicted"],
  [2_968, [0, 1], ["held held down"], "renewed"],
  [2_968, [0, 1], ["held down held", "held down held"], "failed"],
  [2_968, [0, 1, 2], ["held joined down", "held held held"], "failed"],
] as const) {
  test(`a renewal after ${afterMs} ms that finds ${rounds.join(", then ")}: ${expected}`, async () => {
    const { clock, nodes, grant, renewed } = granted(voters);
    await clock.advance(afterMs);
    const renewal = observe(grant.renew());
    for (const round of rounds) await renewed(round);
    assert.equal(renewal.error?.reason ?? { fulfilled: "renewed", rejected: "failed" }[renewal.state], expected);
    assert.equal(grant.lease().from.monoMs - START_MS, expected === "renewed" ? afterMs : 0);
    void grant.discard();
    await nodes[0].calls.expect("release");
  });
}

test("an explicit call during a renewal has a round of its own, and so detects an eviction in between", async () => {
  const { clock, grant, renewed } = granted();
  const earlier = observe(grant.renew());
  await clock.advance(1);
  const later = observe(grant.renew());
  const automatic = observe(grant.renew(undefined, { isAutomatic: true }));
  await renewed("held held held");
  assert.deepEqual([earlier.state, automatic.state, later.state], ["fulfilled", "fulfilled", "pending"]);
  await renewed("evicted evicted evicted");
  assert.equal(later.error.reason, "evicted");
});

test("a verification extends nothing, and a lock that it may have restored does not count after expiry", async () => {
  for (const isAnswered of [true, false]) {
    const { clock, nodes, grant, renewed } = granted();
    await clock.advance(1_000);
    void grant.verify();
    if (isAnswered)
      assert.deepEqual((await renewed("held joined joined"))[1].slice(2, 4), [`${LEASE_MS - 1_000}`, "7"]);
    else for (const { calls } of nodes) await calls.expect("eval");
    await clock.advance(2_000);
    await grant.verify();
    const renewal = observe(grant.renew());
    await renewed("held held held");
    await renewed("held held held");
    assert.deepEqual([renewal.state, grant.lease().from.monoMs], ["rejected", START_MS]);
  }
});

test("a verification detects an eviction, and otherwise leaves a late renewal possible", async () => {
  const { clock, grant, renewed } = granted();
  await Promise.all([grant.verify(), renewed("held held held")]);
  await clock.advance(3_000);
  await Promise.all([grant.renew(), renewed("held held held")]);
  await Promise.all([grant.verify(), renewed("held held evicted")]);
  await assert.rejects(grant.renew(6_000), { reason: "evicted" });
  await assert.rejects(grant.handOver(6_000), { reason: "evicted" });
  await grant.verify();
});

test("a new TTL stays in effect, and a release during a renewal is no loss", async () => {
  const { nodes, grant, renewed } = granted();
  await assert.rejects(grant.renew(SETTINGS.maxTtlMs + 1), { name: "ConfigError" });
  await Promise.all([grant.renew(6_000), renewed("held held held")]);
  const renewals = Promise.all([grant.renew(), grant.renew(9_000)]);
  const sent = await Promise.all(nodes.map(({ calls }) => calls.expect("eval")));
  assert.equal(sent[0][0].args[1][2], String(nodeLeaseMs(6_000, SETTINGS)));
  void grant.release();
  for (const [call] of sent) await call.answer(DOWN);
  await renewals;
});

test("a release ends with a majority, and is retried elsewhere until the lease expires", async () => {
  for (const [contended, mode] of [
    [false, "wake"],
    [true, "next"],
  ] as const) {
    const { clock, nodes, parts, grants, grant, respond } = granted([0, 1], contended);
    const release = observe(grant.release());
    assert.deepEqual(await respond("release", [DOWN, DOWN, "1"]), [["id|", mode], false]);
    await clock.advance(LEASE_MS - 1);
    assert.deepEqual([release.state, parts.releasing.of("x") !== undefined, grants.size], ["pending", true, 0]);
    await respond("release", ["1"]);
    assert.deepEqual([release.state, parts.releasing.of("x")], ["fulfilled", undefined]);
    await clock.advance(1);
    await nodes[1].calls.expect("release", "later");
    await nodes[2].calls.expect();
  }
});

test("a release is repeated after a vote that it may have overtaken", async () => {
  const { clock, nodes, group, parts, request, respond } = stage();
  request.askedNodes.asked(nodes[0]);
  const release = observe(releaseVotes(group, parts.releases, { ...request, untilMs: START_MS + 1_000, mode: "drop" }));
  assert.deepEqual(await respond("release", ["0"]), [["id|", "drop"], true]);
  request.askedNodes.answered(nodes[0]);
  assert.deepEqual(await respond("release", [DOWN]), [["id|", "drop"], false]);
  assert.equal(release.state, "fulfilled");
  await clock.advance(20);
  await respond("release", ["1"]);
  await parts.releases.finish(1);
});

test("the outcome of a transfer, for each kind of response", async () => {
  for (const [words, state, rival, change] of [
    ["passed passed", "passed"],
    ["passed free", undefined],
    ["passed evicted", "evicted"],
    ["free free", "refused"],
    ["taken|a taken|a", "refused", "a"],
    ["taken|a taken|b passed", "split"],
    ["taken|a passed down", "split", "a"],
    ["passed free passed", "split", undefined, { isInStep: false }],
    ["passed free free", "refused", undefined, { isInStep: false }],
    ["passed down", "silent", undefined, { hasVote: false }],
  ] as const) {
    const { nodes, group, request, transferred } = stage();
    Object.assign(nodes[2], change);
    const result = observe(transfer(group, { ...request, from: "a", to: "b" }));
    const args = [SETTINGS.rememberMs, "a", "b", "0000000000000007", LEASE_MS, "me"].map(String);
    for (let round = 0; round < (state === "silent" ? 3 : 1); round++)
      assert.deepEqual(await transferred(words), [KEYS, args]);
    assert.deepEqual([result.value?.state, result.value?.rival], [state, rival], words);
  }
});

test("a holder restores missing votes before a transfer, and releases a transfer that failed", async () => {
  for (const [words, expected] of [
    ["passed passed free", undefined],
    ["passed free free", "expired"],
    ["passed free evicted", "evicted"],
    ["passed free down", "ENGINE_UNAVAILABLE"],
  ] as const) {
    const { nodes, grant, renewed, transferred } = granted([0, 1]);
    const outcome = observe(grant.handOver(3_000));
    await renewed("held held joined");
    await transferred(words);
    assert.equal(outcome.error?.reason ?? outcome.error?.code, expected);
    const ids = expected === undefined ? ["id|"] : ["id|", "handed-over.7|"];
    const releases = await nodes[0].calls.expect(...ids.map(() => "release"));
    assert.deepEqual(
      releases.map(({ args }) => args[0]),
      ids.map((id) => [id, "wake"]),
    );
  }
});

test("a takeover needs a majority and a third of its lease beyond graceMs, and is undone otherwise", async () => {
  for (const [delayMs, words, expected, cleanup] of [
    [1_468, "free passed passed", 8n, []],
    [1_469, "free passed passed", undefined, ["eval"]],
    [0, "passed free down", undefined, ["eval"]],
    [0, "passed free free", null, ["release"]],
    [0, "passed free evicted", null, ["release"]],
  ] as const) {
    const { clock, nodes, parts, grants, transferred } = stage();
    const outcome = observe(takeOver(parts, { name: "x", ttlMs: 3_000, graceMs: 500, client: {} }, 7n));
    await clock.advance(delayMs);
    await transferred(words);
    assert.deepEqual([outcome.value && outcome.value.token, grants.size], [expected, expected ? 1 : 0]);
    await nodes[0].calls.expect(...cleanup);
  }
});

test("a split takeover yields to a successor that stays, and otherwise fails after 16 attempts", async () => {
  for (const [rivalAt, attempts, state] of [
    [() => "a.successor-8", 2, "fulfilled"],
    [(attempt) => `${attempt}.successor-8`, 16, "rejected"],
    [() => "other", 16, "rejected"],
  ] as const) {
    const { clock, parts, respond, transferred } = stage();
    const outcome = observe(takeOver(parts, { name: "x", ttlMs: 3_000, graceMs: 0, client: {} }, 7n));
    for (let attempt = 0; attempt < attempts; attempt++) {
      const [, [, , id]] = await transferred(`passed taken|${rivalAt(attempt)} down`);
      assert.deepEqual(await respond("eval", [[], [], []]), [KEYS, [id, String(SETTINGS.rememberMs)]]);
      await clock.block(attempt === 0 ? OLD_MS : 1_000);
    }
    assert.equal(outcome.state, state);
  }
});

test("a read needs a majority, and is repeated only while the nodes may recover", async () => {
  for (const [second, configError, expected] of [
    [["a", DOWN, "b"], undefined, /^a,b$/],
    [["a", DOWN, DOWN], undefined, /: node1: down; node2: down$/],
    [["a", DOWN, DOWN], new Error("denied"), /denied/],
  ] as const) {
    const { clock, group, respond } = stage();
    let users = 0;
    Object.assign(group, {
      enter: () => users++,
      leave: () => users--,
      reconnected() {},
      configError() {},
      outage: (message) => ({ message }),
      mayRecover: (allowance) => !allowance.isUsedUp,
    });
    const outcome = observe(sendToQuorum(group, (node) => node.eval()));
    await respond("eval", ["a", DOWN, DOWN]);
    await clock.advance(RECONNECT_MS - 1);
    await respond("eval", ["a", DOWN, DOWN]);
    await clock.advance(1);
    group.configError = () => configError;
    await respond("eval", second);
    assert.match(String(outcome.value ?? outcome.error), expected);
    assert.equal(users, 0);
  }
});
