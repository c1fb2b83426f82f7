import assert from "node:assert/strict";
import { test } from "node:test";
import type { Connection } from "../../../src/engines/postgres/connection.ts";
import { WakeupListener } from "../../../src/engines/postgres/wakeups.ts";
import { ManualClock } from "../../../src/testing/index.ts";

test("after an outage, a reply on any connection restores the subscription, at most every 100 ms", async () => {
  const clock = new ManualClock();
  const attemptsAtMs: number[] = [];
  const listener = new WakeupListener({
    clock,
    withConnection: async () => {
      attemptsAtMs.push(clock.monotonicMs());
      throw new Error("connection refused");
    },
    isNeeded: () => true,
    wake: () => {},
    resumed: () => {},
  });
  listener.ensure();
  await clock.advance(20_000);
  assert.ok(attemptsAtMs.length < 30, "the attempts back off during the outage");

  attemptsAtMs.length = 0;
  for (let elapsedMs = 0; elapsedMs < 1_000; elapsedMs += 10) {
    listener.noteReply({} as Connection);
    await clock.advance(10);
  }
  assert.ok(attemptsAtMs.length >= 9 && attemptsAtMs.length <= 11, String(attemptsAtMs));
});
