/** The work that requests do while they cannot get a majority. With thousands of them, it must not block the event loop. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, rejectsWith } from "../../../engine-kit/expect.ts";
import { QuorumAttempt } from "../../../src/engines/redlock/acquire.ts";
import { RedlockNode } from "../../../src/engines/redlock/node.ts";
import { assertYields } from "../../support/event-loop.ts";
import { threeNodes } from "./deployment.ts";

/** Connects after the first `count` of three nodes have restarted, so they are quarantined for a minute. */
async function withQuarantined(t, count) {
  const deployment = await threeNodes(t);
  const first = await deployment.connect();
  await first.request("used", () => {});
  await Promise.all(deployment.servers.slice(0, count).map((server) => server.restartEmpty()));
  return { servers: deployment.servers, locks: await deployment.connect() };
}

test("a waiter does not retry for a reconnection that brings no quorum", async (t) => {
  const { servers, locks } = await withQuarantined(t, 2);
  const attempts = t.mock.method(QuorumAttempt, "run").mock;
  const stop = new AbortController();
  const startMs = performance.now();
  const waiting = locks.acquire("job", { signal: stop.signal });
  const reconnect = async () => (await servers[0].command("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")) > 0;
  for (let count = 0; count < 20; count++) await eventually(30_000, "a connection to reset", reconnect);
  stop.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  const seconds = (performance.now() - startMs) / 1_000;
  assert.ok(attempts.callCount() <= 2 + seconds, `${attempts.callCount()} attempts in ${seconds} s`);
});

test("attempts that fail without I/O let the event loop run in between", async (t) => {
  const { locks } = await withQuarantined(t, 1);
  let turns = 0;
  const seen = [];
  const ticker = setInterval(() => turns++, 0);
  t.after(() => clearInterval(ticker));
  // A driver may fail its commands before it reports the end of the connection.
  t.mock.method(RedlockNode.prototype, "call", (call) => queueMicrotask(() => call.failed(new Error("closed"))));
  const run = QuorumAttempt.run.bind(QuorumAttempt);
  t.mock.method(QuorumAttempt, "run", (...parameters) => {
    seen.push(turns);
    return run(...parameters);
  });
  await rejectsWith("ENGINE_UNAVAILABLE", locks.tryAcquire("job"));
  assert.ok(seen.length > 1, `${seen.length} attempts`);
  const longest = Math.max(
    ...Map.groupBy(seen, (turn) => turn)
      .values()
      .map(({ length }) => length),
  );
  assert.ok(longest < 10, `${longest} attempts in one turn of the event loop`);
});

test("a request that is refused because of a local waiter lets the event loop turn", async (t) => {
  const locks = await (await threeNodes(t)).connect();
  const lock = await locks.acquire("job");
  const waiting = locks.request("job", () => {});
  await eventually(30_000, "the waiter", async () => (await locks.query({ name: "job" })).pending.length === 1);

  await assertYields("tryAcquire", async () => assert.equal(await locks.tryAcquire("job"), null));
  await assertYields("waitMs: 0", () => rejectsWith("LOCK_TIMEOUT", locks.acquire("job", { waitMs: 0 })));
  await lock.release();
  await waiting;
});
