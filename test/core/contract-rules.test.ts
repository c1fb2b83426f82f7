/** The pure rules of the contract, at their boundaries. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspectMany } from "../../src/core/contract/inspect-many.ts";
import * as rules from "../../src/core/contract/lease.ts";
import { nameProblem, valueProblem } from "../../src/core/contract/name.ts";
import { heldPrefix, minHoldWatchers, watched } from "../../src/core/contract/queue.ts";
import { readHandedOver, textOf } from "../../src/core/locks/holds/hand-over.ts";

const at = (monoMs, wallMs = monoMs) => ({ monoMs: 1_000 + monoMs, wallMs: 50_000 + wallMs });
const lease = (fromMs, ttlMs) => ({ from: at(fromMs), ttlMs });
const LEASE = lease(0, 3_000);
const WRITER = { mode: "exclusive", limit: 1 };
const shared = (limit, weight) => ({ mode: "shared", limit, weight });

test("a lease ends 1% and 2 ms early, on the clock that has advanced further", () => {
  assert.equal(rules.deadlineMs(LEASE), 3_968);
  assert.equal(rules.remainingMs(LEASE, at(500, 100)), 2_468);
  assert.equal(rules.remainingMs(LEASE, at(100, 500)), 2_468);
  assert.deepEqual(
    [67, 68, 132, 133].map((wallMs) => rules.isUncertain(LEASE, at(100, wallMs))),
    [true, false, false, true],
  );
});

test("a lease is fresh while two thirds remain, and is renewed after one third", () => {
  assert.equal(rules.isFresh(LEASE, 3_000, at(968)), true);
  assert.equal(rules.isFresh(LEASE, 3_000, at(969)), false);
  assert.equal(rules.renewalDueMs(lease(99, 3_000)), 2_000);
  assert.equal(rules.keepAliveDueMs(LEASE), 1_890);
  assert.deepEqual(
    [10, 80, 500].map((roundTripMs) => rules.waitAfterReplyMs(100, roundTripMs)),
    [100, 70, 0],
  );
});

test("a late confirmation never shortens a lease, and a shorter TTL applies only if it can be renewed in time", () => {
  assert.equal(rules.renewedLease(LEASE, lease(-1, 3_000), at(0)), LEASE);
  const afterSuspend = { from: at(0, 500), ttlMs: 3_000 };
  assert.equal(rules.renewedLease(LEASE, afterSuspend, at(0)), afterSuspend);
  assert.deepEqual(rules.renewedLease(LEASE, lease(0, 300), at(195)), lease(0, 300));
  assert.throws(() => rules.renewedLease(LEASE, lease(0, 300), at(196)), /too slowly/);
});

test("the holders of a queue, and the requests that its last waiter watches", () => {
  for (const [queue, held, positions] of [
    [[WRITER], 1, []],
    [[shared(2), shared(2), WRITER], 2, [1]],
    [[WRITER, shared(Infinity), shared(Infinity)], 1, [0]],
    [[shared(2), shared(2), shared(2), shared(2)], 2, [2, 1]],
    [[shared(2), shared(9), shared(9), shared(9)], 2, [2, 0]],
    [[shared(9), shared(2), shared(2), shared(9)], 2, [2, 1]],
    [[shared(5), shared(5, 3), shared(5), shared(5, 2)], 3, [2, 1]],
    [[shared(4, 3), shared(9), shared(9, 2)], 2, [0]],
  ]) {
    assert.deepEqual([heldPrefix(queue), watched(queue, queue.length - 1)], [held, positions]);
  }
  assert.equal(heldPrefix([WRITER, WRITER, WRITER], 2), 2);
});

test("a minimum hold is watched by the first waiter of each connection, among at most 32 that fit together", () => {
  const waiters = (limit) => Array.from({ length: 40 }, (_, index) => ({ ...shared(limit), index }));
  const watchers = (limit, connectionOf) => minHoldWatchers(waiters(limit), connectionOf).map(({ index }) => index);
  assert.deepEqual(
    watchers(3, ({ index }) => index >> 1),
    [0, 2],
  );
  assert.equal(watchers(Infinity, ({ index }) => index).length, 32);
});

test("names and values are limited in bytes", () => {
  for (const [problem, maxBytes] of [
    [nameProblem, 512],
    [valueProblem, 4_096],
  ]) {
    const longest = "é".repeat(maxBytes / 2);
    assert.equal(problem(longest), undefined);
    assert.match(problem(`${longest}x`), /at most/);
    assert.match(problem("\ud800"), /well-formed/);
  }
});

test("only several names are read in a batch", async () => {
  const engine = { inspect: async (name) => name, inspectMany: async () => "batch" };
  assert.deepEqual(await inspectMany(engine, ["a"]), ["a"]);
  assert.equal(await inspectMany(engine, ["a", "b"]), "batch");
  assert.deepEqual(await inspectMany({ inspect: engine.inspect }, ["a", "b"]), ["a", "b"]);
});

test("the string of an ownership transfer keeps the terms, and each invalid field is rejected", () => {
  for (const terms of [WRITER, shared(Infinity), shared(3), shared(3, 2), shared(3, 3)]) {
    const transfer = { name: "x", weight: undefined, token: 2n ** 63n - 1n, ...terms };
    assert.deepEqual(readHandedOver(textOf(transfer)), transfer);
  }
  const valid = { lock: "x", mode: "shared", limit: 3, token: "12" };
  for (const change of [
    ...[1, ""].map((lock) => ({ lock })),
    ...[0, 1.5, "3", undefined].map((limit) => ({ limit })),
    ...[12, "", "-1", "1x", "1".repeat(20)].map((token) => ({ token })),
    ...[undefined, 1, 2.5, 4].map((weight) => ({ mode: "weighted", weight })),
    { mode: "other", weight: 2 },
    { padding: " ".repeat(8_192) },
  ]) {
    assert.throws(() => readHandedOver(JSON.stringify({ ...valid, ...change })), { name: "ConfigError" });
  }
  assert.throws(() => readHandedOver(valid), TypeError);
});
