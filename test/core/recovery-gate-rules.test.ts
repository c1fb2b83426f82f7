/** What the engine itself does at the gate, without the limits and retries of a lock manager. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineUnavailableError } from "../../src/index.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";
import { createServer } from "./gated-server.ts";
import { track } from "./unreliable-store.ts";

/** A client whose last check is too old, and a request as its manager makes them. */
async function createClient(t) {
  const server = createServer(t);
  const client = await server.client();
  const { mock } = t.mock.method(client.engine, "request");
  await client.locks.request("a", () => {});
  await server.clock.advance(1_000);
  return { ...server, ...client, spec: mock.calls[0].arguments[0] };
}

test("a request that does not wait is refused immediately, and leaves nothing behind", async (t) => {
  const { clock, engine, store, spec, failOver } = await createClient(t);
  await failOver();
  const result = track(engine.request({ ...spec, wait: false }));
  await clock.advance(0);
  assert.deepEqual([result.status, await store.inspect("a")], ["ENGINE_UNAVAILABLE", []]);
});

for (const [what, error, checks] of [
  ["four times if the store is unavailable", new EngineUnavailableError("no reply"), 4],
  ["once after any other error", new TypeError("bug"), 1],
] as const) {
  test(`without storeWaitMs, the marker is checked ${what}`, async (t) => {
    const { clock, engine, marker, spec } = await createClient(t);
    Object.assign(marker, { error, checks: 0 });
    const result = engine.request({ ...spec, wait: false, storeWaitMs: undefined }).catch((reason) => reason);
    await clock.advance(2_000);
    assert.deepEqual([await result, marker.checks], [error, checks]);
  });
}

test("a waiter warns once while the server refuses the marker", async (t) => {
  const { clock, locks, marker, warnings } = await createClient(t);
  marker.error = temporaryError("read-only", "the server is a replica");
  const result = track(locks.acquire("a"));
  await clock.advance(5_000);
  marker.error = undefined;
  await clock.advance(5_000);
  assert.deepEqual([result.status, warnings.length], ["resolved", 1]);
});

test("the gate knows the age of its last loss", async (t) => {
  const { clock, gate, failOver } = await createClient(t);
  assert.equal(gate.sinceLossMs(), Infinity);
  await failOver();
  await clock.advance(700);
  await gate.refresh(clock.monotonicMs());
  assert.equal(gate.sinceLossMs(), 700);
});
