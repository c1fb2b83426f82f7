/** When the supervisor passes the lock's deadline on to the watchdog, which it does alike on POSIX and Windows. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { readRunOptions } from "../../src/cli/run/options.ts";
import { Supervisor } from "../../src/cli/run/supervisor.ts";
import { parseCommandLine } from "../../src/cli/usage.ts";
import { systemClock } from "../../src/runtime/clock.ts";

function supervise(t, words) {
  t.mock.timers.enable({ apis: ["setInterval", "Date"] });
  t.mock.method(systemClock, "monotonicMs", () => Date.now());
  const options = readRunOptions(parseCommandLine([...words, "name", "--", "true"]), false);
  const lock = {
    deadlineMs: options.ttlMs,
    signal: new AbortController().signal,
    remainingMs: () => lock.deadlineMs - Date.now(),
    isHeld: () => true,
  };
  const deadlinesMs = [];
  const watchdog = { setRemainingLease: (remainingMs) => deadlinesMs.push(Date.now() + remainingMs) };
  void new Supervisor(lock, { watchdog, begin() {}, ended: new Promise(() => {}) }, options).run(1n, "");
  return { options, lock, deadlinesMs };
}

for (const words of [["run"], ["lead"], ["run", "--ttl", "1s"], ["run", "--ttl", "10m", "-k", "0"]]) {
  test(`${words.join(" ")}: a renewal at the last moment reaches the watchdog before it acts`, (t) => {
    const { options, lock, deadlinesMs } = supervise(t, words);
    const { ttlMs, killAfterMs, slackMs, headStartMs } = options;
    t.mock.timers.tick(ttlMs - slackMs - killAfterMs - headStartMs);
    lock.deadlineMs = Date.now() + ttlMs;
    t.mock.timers.tick(headStartMs - 1);
    assert.deepEqual(deadlinesMs, [ttlMs, lock.deadlineMs]);
  });
}

test("the watchdog learns of a shortened session, but not of a deadline that is uncertain", (t) => {
  const { lock, deadlinesMs } = supervise(t, ["run"]);
  lock.deadlineMs = 20_000;
  t.mock.timers.tick(1_000);
  Object.assign(lock, { deadlineMs: 2_000, isHeld: () => false });
  t.mock.timers.tick(1_000);
  assert.deepEqual(deadlinesMs, [30_000, 20_000]);
});
