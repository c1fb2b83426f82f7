/** The time of `beforeClose` counts against the default `finishMs`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { internals } from "../../../src/core/locks/manager/internals.ts";
import { connect } from "../../../src/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

for (const [hookMs, finishMs, expectedMs] of [
  [3_000, undefined, 4_000],
  [15_000, undefined, 3_000],
  [3_000, 5_000, 5_000],
]) {
  test(`after a hook of ${hookMs} ms, finishMs ${finishMs} leaves callbacks ${expectedMs} ms`, async (t) => {
    const locks = await connect("memory:");
    const [started, ended, closed] = [0, 1, 2].map(() => Promise.withResolvers<void>());
    const running = locks.request("job", () => (started.resolve(), ended.promise));
    await started.promise;
    let nowMs = Math.ceil(systemClock.monotonicMs());
    t.mock.method(systemClock, "monotonicMs", () => nowMs);
    const after = t.mock.method(systemClock, "after");
    const ownListener = () => {};
    process.on("SIGTERM", ownListener);
    t.after(() => process.off("SIGTERM", ownListener));
    const beforeClose = () => (nowMs += hookMs);
    locks.closeOnSignal({ finishMs, hookTimeoutMs: 20_000, beforeClose, afterClose: closed.resolve });
    let delays;
    internals.get(locks).lifecycle.closing.addEventListener("abort", () => {
      delays = after.mock.calls.map((call) => call.arguments[0]);
      ended.resolve();
    });
    process.emit("SIGTERM", "SIGTERM");
    await Promise.all([running, closed.promise]);
    // The next test's signal would count as a repetition of this one.
    await eventually(10_000, "the end of the shutdown", () => process.listenerCount("SIGTERM") === 1);
    assert(delays.includes(expectedMs), String(delays));
    // The limit of the whole shutdown, which began with the hook.
    if (finishMs === undefined) assert(after.mock.calls.some((call) => call.arguments[0] === expectedMs + 2_500));
  });
}
