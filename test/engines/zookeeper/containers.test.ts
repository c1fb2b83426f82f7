/** When a session can conclude that its node is a container's only child. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { follows } from "../../../src/engines/zookeeper/containers.ts";

const EPOCH = 2n ** 32n;

test("only the next sequence number follows", () => {
  const last = { sequence: 7, czxid: 100n };
  assert.ok(follows(last, { sequence: 8, czxid: 102n }));
  assert.ok(!follows(last, { sequence: 9, czxid: 104n }), "another node was created in between, and may still exist");
  assert.ok(!follows(last, { sequence: 7, czxid: 104n }));
  assert.ok(!follows(last, { sequence: 0, czxid: 104n }), "the counter has started again");
  assert.ok(!follows(last, { sequence: -(2 ** 31), czxid: 104n }));
});

test("no node follows once the container could have been recreated", () => {
  // After node n: it and its container are deleted, the container is recreated, and nodes 0 to n + 1 are created.
  for (const sequence of [0, 1, 7, 1_000]) {
    const last = { sequence, czxid: 100n };
    const restarted = 100n + 3n + BigInt(sequence + 1) + 1n;
    assert.ok(!follows(last, { sequence: sequence + 1, czxid: restarted }), `after ${sequence}`);
    assert.ok(follows(last, { sequence: sequence + 1, czxid: restarted - 1n }), `after ${sequence}, one less`);
  }
});

test("no node follows after a leader election", () => {
  const last = { sequence: 2 ** 30, czxid: 5n * EPOCH + 100n };
  assert.ok(!follows(last, { sequence: 2 ** 30 + 1, czxid: 6n * EPOCH + 1n }));
});
