/** The overdue gauge of the OpenTelemetry integration. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { JobDeadlines } from "../../src/integrations/opentelemetry/job-deadlines.ts";
import { systemClock } from "../../src/runtime/clock.ts";

const HOUR = 3_600_000;

for (const hours of [
  [0, 20],
  [20, 0],
]) {
  test(`a period in the future does not hide a stopped job: hours ${hours.join(" and ")}`, (t) => {
    let nowMs = 0;
    t.mock.method(systemClock, "wallMs", () => nowMs);
    const deadlines = new JobDeadlines();
    for (const hour of hours) {
      const period = { key: "", startMs: hour * HOUR, endMs: (hour + 1) * HOUR };
      deadlines.record({ engine: "memory", name: "job", outcome: "ran", period, nextSuccessDueMs: period.endMs }, {});
    }
    nowMs = 3 * HOUR;
    const observed = [];
    deadlines.observe({ observe: (seconds) => observed.push(seconds) });
    assert.deepEqual(observed, [7_200]);
  });
}
