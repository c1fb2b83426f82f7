/** A node states how long the current lease has left, counted from when it wrote the reply. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LocalQueue } from "../../../src/engines/redlock/wait.ts";
import { Alarms } from "../../../src/runtime/alarms.ts";
import { sleep } from "../../../src/runtime/clock.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { track } from "../../core/unreliable-store.ts";

/** Waits for a lock whose lease has 2 s left on three nodes, which reply after `delaysMs`. */
function wait(delaysMs) {
  const clock = new ManualClock();
  const nodes = delaysMs.map((ms) => ({ hasVote: true, eval: () => sleep(clock, ms).then(() => ["ok", 0, 0, 2_000]) }));
  const group = { clock, alarms: new Alarms(clock), nodes, settings: { quorum: 2 }, outOfStepMs: () => 0 };
  const client = { clientId: "id", host: "host", pid: 1 };
  const queue = new LocalQueue({ group, limiter: { begin() {}, end() {} }, channel: "channel" }, "name", client);
  queue.join({ sinceMs: 0, pendingTtlMs: 10_000 });
  return { clock, waiting: track(queue.waitUntilFree(undefined, 10_000)) };
}

for (const delaysMs of [
  [1, 1, 1],
  [1_500, 1_500, 1_500],
  [1, 1_500, 5_000],
]) {
  test(`a waiter wakes when the lease ends, with replies after ${delaysMs.join(", ")} ms`, async () => {
    const { clock, waiting } = wait(delaysMs);
    await clock.advance(1_990);
    assert.equal(waiting.status, "pending");
    await clock.advance(100);
    assert.equal(waiting.status, "resolved");
  });
}
