/** `afterCalm` skips exactly the time that `coveredMs` counts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Timeline } from "../../../engine-kit/history/timeline.ts";
import { SeededRandom } from "../../faults/suite/random.ts";
import { SEED } from "../../seed.ts";

void test("afterCalm is the earliest time by which enough time outside the spans has passed", () => {
  const random = new SeededRandom(SEED);
  const starts = Array.from({ length: 60 }, () => random.whole(1_000));
  const timeline = new Timeline(starts.map((fromMs) => ({ fromMs, toMs: fromMs + random.whole(40) })));
  for (let fromMs = -50; fromMs < 1_100; fromMs++) {
    const calmUntil = (toMs: number): number => toMs - fromMs - timeline.coveredMs(fromMs, toMs);
    const toMs = timeline.afterCalm(fromMs, 30);
    assert.deepEqual([calmUntil(toMs - 1), calmUntil(toMs)], [29, 30], `from ${fromMs}`);
  }
  assert.equal(timeline.afterCalm(Infinity, 30), Infinity);
});
