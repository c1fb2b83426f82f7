/** Reads that cannot reach one of a holder's three nodes, while other requests take the remaining two. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspectMany } from "../../../src/engines/redlock/inspect.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

/** Each read has one character per node: a request whose counter is that digit, `-` if free, or `?` for no reply. */
async function tokensAfter(...reads) {
  const nodes = Array.from({ length: 5 }, (_, index) => ({
    hasVote: true,
    async eval() {
      const state = reads[0][index];
      if (state === "?") throw new Error("timeout");
      return ["ok", 100, 0, [state === "-" ? "" : `request${state}|${state}|0|100|0|30000||{}`, ""]];
    },
  }));
  const settings = { nodes: 5, quorum: 3, nodeTimeoutMs: 100, maxClockSkewMs: 0 };
  const change = async () => assert.ok(reads.shift() && reads.length > 0, "too many reads");
  const group = { nodes, settings, clock: systemClock, change, enter() {}, leave() {}, async reconnected() {} };
  return (await inspectMany(group, ["a"]))[0].map(({ token }) => token);
}

test("a failing attempt with as many visible votes does not hide the holder", async () => {
  assert.deepEqual(await tokensAfter("11?22", "11?--", "111--"), [1n]);
  assert.deepEqual(await tokensAfter("11?--", "11?22", "11?33", "11144"), [1n]);
});

test("a read does not wait for requests that began after it", async () => {
  assert.deepEqual(await tokensAfter("11?22", "33?44"), []);
  assert.deepEqual(await tokensAfter("11?22", "33?3-"), [3n]);
});
