/** `instant` reads both clocks at one moment, even if the process is preempted between them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { instant, systemClock } from "../../src/runtime/clock.ts";

/** Replaces the system's clocks. `pausesMs` pass before the next reads of the wall clock. */
function fakeClocks(t) {
  const time = { monoMs: 1_000, offsetMs: 50_000, pausesMs: [] };
  const monotonic = t.mock.method(systemClock, "monotonicMs", () => time.monoMs);
  t.mock.method(systemClock, "wallMs", () => (time.monoMs += time.pausesMs.shift() ?? 0) + time.offsetMs);
  instant(systemClock);
  monotonic.mock.resetCalls();
  return { time, reads: () => monotonic.mock.callCount() };
}

test("the monotonic clock is read once while the clocks keep their offset", (t) => {
  const { reads } = fakeClocks(t);
  assert.deepEqual(instant(systemClock), { monoMs: 1_000, wallMs: 51_000 });
  assert.equal(reads(), 1);
});

test("equal pauses between the reads do not look like a suspend", (t) => {
  const { time } = fakeClocks(t);
  time.pausesMs = [700, 700];
  assert.deepEqual(instant(systemClock), { monoMs: 2_400, wallMs: 52_400 });
});

test("a suspend is visible", (t) => {
  const { time } = fakeClocks(t);
  time.offsetMs += 9_000;
  assert.deepEqual(instant(systemClock), { monoMs: 1_000, wallMs: 60_000 });
});
