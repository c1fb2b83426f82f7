import assert from "node:assert/strict";
import { test } from "node:test";
import { timeoutError } from "../../src/core/outage/timeout-error.ts";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, singleFlight } from "../../src/index.ts";
import { NOT_ANSWERED } from "../../src/runtime/errors.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { track, watchWarnings } from "./unreliable-store.ts";

const other = { clientId: "other", host: "web-1", pid: 7 };
const own = { clientId: "own", host: "web-2", pid: 8 };
const cycle = [{ label: "web-2:8", holds: "a", waitsFor: "job" }];
const TIMEOUT = 'lock "job" was not granted within 50 ms';
const OUTAGE = "the store was still unavailable after waiting 50 ms: refused";

const ROWS = [
  ["nothing is known", undefined, "LOCK_TIMEOUT", TIMEOUT],
  ["another client holds the lock", { holder: other }, "LOCK_TIMEOUT", `${TIMEOUT}: held by web-1:7`],
  ["this client holds it", { holder: own }, "LOCK_TIMEOUT", `${TIMEOUT}: held by this process (web-2:8)`],
  ["the store is silent", { reason: NOT_ANSWERED }, "LOCK_TIMEOUT", `${TIMEOUT}: ${NOT_ANSWERED}`],
  ["a command has failed", { holder: own, reason: "refused" }, "LOCK_TIMEOUT", `${TIMEOUT}: refused`],
  ["the store is down", { holder: other, reason: "refused", isOutage: true }, "ENGINE_UNAVAILABLE", OUTAGE],
] as const;

for (const [situation, obstacle, code, message] of ROWS) {
  test(`a timeout when ${situation} is ${code}`, () => {
    const error = timeoutError({ name: "job", waitMs: 50, obstacle }, "own");
    assert.deepEqual({ code: error.code, message: error.message }, { code, message });
  });
}

test("a timeout names a deadlock only while the store responds", () => {
  const cycleOf = (obstacle) => timeoutError({ name: "job", waitMs: 50, obstacle }, "own").cycle;
  assert.equal(cycleOf({ holder: other, cycle }), cycle);
  assert.equal(cycleOf({ holder: other, cycle, reason: "refused" }), undefined);
});

const REPLICA = "the server is a replica";

function refuse() {
  throw temporaryError("read-only", REPLICA);
}

const untilAborted = (signal) =>
  new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const report = (facts) => (obstacle, signal) => (Object.assign(obstacle, facts), untilAborted(signal));
const respondToAbort = (obstacle, signal) => untilAborted(signal).finally(() => (obstacle.reason = undefined));

/** What an engine does with the retry of a refused request, and the code and the reason of the resulting error. */
const RETRIES = [
  ["is refused again", refuse, "ENGINE_UNAVAILABLE", REPLICA],
  ["is refused in other words", report({ reason: "READONLY", failure: "read-only" }), "ENGINE_UNAVAILABLE", REPLICA],
  ["is unanswered", report({}), "ENGINE_UNAVAILABLE", REPLICA],
  ["is queued", report({ holder: other, reason: undefined }), "LOCK_TIMEOUT", "held by web-1:7"],
  [
    "meets an outage",
    report({ reason: "refused", failure: "unavailable", isOutage: true }),
    "ENGINE_UNAVAILABLE",
    "refused",
  ],
  ["is unanswered during an outage", report({ isOutage: true }), "ENGINE_UNAVAILABLE", REPLICA],
  ["is answered as it is withdrawn", respondToAbort, "ENGINE_UNAVAILABLE", REPLICA],
] as const;

for (const [situation, retry, code, reason] of RETRIES) {
  test(`a wait or a flight whose retry ${situation} times out with ${code}`, async (t) => {
    watchWarnings(t, "HOLDFAST_RETRYING");
    for (const call of [
      (locks) => locks.acquire("job", { waitMs: 5_000 }),
      (locks) => singleFlight(locks, "job", { waitMs: 5_000, read: () => undefined, load: assert.fail }),
    ]) {
      const clock = new ManualClock();
      const engine = memory({ clock });
      let attempts = 0;
      engine.request = async ({ obstacle, wait }, signal) =>
        wait ? await (attempts++ > 0 ? retry(obstacle, signal) : refuse()) : null;
      const locks = await connect(engine);
      const result = track(call(locks));
      await clock.advance(5_000);
      assert.equal(result.status, code);
      assert.ok(result.value.message.endsWith(` 5000 ms: ${reason}`), result.value.message);
      await locks.close();
    }
  });
}
