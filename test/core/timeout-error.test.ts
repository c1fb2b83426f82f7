import assert from "node:assert/strict";
import { test } from "node:test";
import { timeoutError } from "../../src/core/locks/manager/timeout-error.ts";
import { NOT_ANSWERED } from "../../src/runtime/errors.ts";
import { temporaryError } from "../../src/runtime/temporary-condition.ts";

const refusal = temporaryError("read-only", "the server is a replica");
const other = { clientId: "other", host: "web-1", pid: 7 };
const own = { clientId: "own", host: "web-2", pid: 8 };
const cycle = [{ label: "web-2:8", holds: "a", waitsFor: "job" }];
const silentOutage = { reason: NOT_ANSWERED, isOutage: true };
const TIMEOUT = 'lock "job" was not granted within 50 ms';
const OUTAGE = "the store was still unavailable after waiting 50 ms: refused";

const ROWS = [
  ["nothing is known", undefined, undefined, "LOCK_TIMEOUT", TIMEOUT],
  ["another client holds the lock", { holder: other }, undefined, "LOCK_TIMEOUT", `${TIMEOUT}: held by web-1:7`],
  ["this client holds it", { holder: own }, undefined, "LOCK_TIMEOUT", `${TIMEOUT}: held by this process (web-2:8)`],
  ["the store is silent", { reason: NOT_ANSWERED }, undefined, "LOCK_TIMEOUT", `${TIMEOUT}: ${NOT_ANSWERED}`],
  ["a command has failed", { holder: own, reason: "refused" }, undefined, "LOCK_TIMEOUT", `${TIMEOUT}: refused`],
  ["the store is down", { holder: other, reason: "refused", isOutage: true }, undefined, "ENGINE_UNAVAILABLE", OUTAGE],
  ["a retry is unanswered", { reason: NOT_ANSWERED }, refusal, "CONFIG", refusal.message],
  ["a refusal follows an outage", silentOutage, refusal, "ENGINE_UNAVAILABLE", OUTAGE.replace("refused", NOT_ANSWERED)],
  ["a retry is queued", { holder: other }, refusal, "LOCK_TIMEOUT", `${TIMEOUT}: held by web-1:7`],
  ["a retry meets an outage", { reason: "refused", isOutage: true }, refusal, "ENGINE_UNAVAILABLE", OUTAGE],
] as const;

for (const [situation, obstacle, previous, code, message] of ROWS) {
  test(`a timeout when ${situation} is ${code}`, () => {
    const error = timeoutError({ name: "job", waitMs: 50, obstacle }, "own", previous);
    assert.deepEqual({ code: error.code, message: error.message }, { code, message });
  });
}

test("a shared wait reports a refusal that follows an outage", () => {
  const wait = { name: "job", waitMs: 50, obstacle: silentOutage, isShared: true };
  assert.equal(timeoutError(wait, "own", refusal), refusal);
});

test("a timeout names a deadlock only while the store responds", () => {
  const cycleOf = (obstacle) => timeoutError({ name: "job", waitMs: 50, obstacle }, "own", undefined).cycle;
  assert.equal(cycleOf({ holder: other, cycle }), cycle);
  assert.equal(cycleOf({ holder: other, cycle, reason: "refused" }), undefined);
});
