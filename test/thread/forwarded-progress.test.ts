import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryConditionOf, temporaryError } from "../../src/runtime/temporary-condition.ts";
import { deliverReport, ForwardedProgress } from "../../src/thread/forwarded-progress.ts";
import { recordedProgress } from "../core/scripted-calls.ts";

function stage() {
  const main = recordedProgress();
  const thread = new ForwardedProgress(undefined, (report) => deliverReport(main, structuredClone(report)));
  return { thread, reports: main.reports };
}

test("each report reaches the main thread, and a keep-alive that repeats one costs no message", () => {
  const { thread, reports } = stage();
  const holder = { clientId: "c", host: "h", pid: 1 };
  const pause = { cause: "restart", endsAtMs: 5, recoveryMs: 9 };
  for (const [kind, detail] of [["sent"], ["queued", holder], ["paused", pause], ["queued", holder], ["sent"]]) {
    for (let repeats = 0; repeats < 3; repeats++) {
      thread.routed("shard");
      thread[kind](detail);
    }
  }
  assert.deepEqual(reports, [["routed", "shard"], ["queued", holder], ["paused", pause], ["queued", holder], ["sent"]]);
});

test("a failure keeps its message and its condition", () => {
  const { thread, reports } = stage();
  thread.failed(temporaryError("read-only", "replica"));
  thread.unavailable(new Error("refused"));
  assert.deepEqual(
    reports.map(([kind, error]) => [kind, error.message, temporaryConditionOf(error)]),
    [
      ["failed", "replica", "read-only"],
      ["unavailable", "refused", undefined],
    ],
  );
});
