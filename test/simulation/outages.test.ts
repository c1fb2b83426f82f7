/** A call names the right cause and leaves nothing behind. outage-property.ts has the generator and the checks. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ReleaseRetries } from "../../src/core/lease/release-retries.ts";
import { Stopwatch } from "../../src/core/outage/stopwatch.ts";
import { systemClock } from "../../src/runtime/clock.ts";
import { outageCases } from "./outage-cases.ts";
import { playOutages } from "./outage-property.ts";
import { recordWorld } from "./worlds/record.ts";
import { redisWorld } from "./worlds/redis.ts";
import { redlockWorld } from "./worlds/redlock.ts";
import { zookeeperWorld } from "./worlds/zookeeper.ts";

outageCases(1);

const busy = { do: "acquire", isBusy: true, afterMs: 0 };
const free = { do: "tryAcquire", isBusy: false, waitMs: 0, afterMs: 10 };
const fault = (verb, ms, afterMs = 0) => ({ do: verb, ms, afterMs });

const EXAMPLES = {
  "an idle spell is not an outage": [
    redisWorld(),
    { oneWayMs: 200, steps: [{ ...busy, waitMs: 345, afterMs: 13_000 }] },
  ],
  "a call that does not wait names the pause after a restart": [
    redisWorld(),
    { steps: [fault("restart", 1), { ...free, afterMs: 10_000 }] },
  ],
  "a slow probe is not an outage": [
    zookeeperWorld(),
    { storeWaitMs: 1_000, oneWayMs: 80, steps: [1_097, 1_250, 1_400].map((waitMs) => ({ ...busy, waitMs })) },
  ],
  "an event loop that is blocked beyond waitMs is not an outage": [
    recordWorld(),
    { storeWaitMs: 1_000, oneWayMs: 40, steps: [{ ...busy, waitMs: 2_000 }, fault("block", 3_000, 1)] },
  ],
  "a copy of a request that arrives after the release is withdrawn": [
    redisWorld(),
    { steps: [fault("stall", 4_000), free] },
  ],
  "a copy that arrives half a minute after the release is withdrawn within seconds": [
    redisWorld(),
    {
      steps: [
        fault("stall", 31_635),
        ...[0, 562, 10_843].map((afterMs) => ({
          ...free,
          do: "acquire",
          waitMs: afterMs === 562 ? 1_000 : 12_000,
          afterMs,
        })),
      ],
    },
  ],
  "a request that a frozen server executes a lease later is withdrawn": [
    redisWorld(),
    { storeWaitMs: 1_000, steps: [fault("freeze", 44_000), free] },
  ],
  "a Redlock vote that a frozen node executes a lease later is released": [
    redlockWorld(),
    { storeWaitMs: 5_000, oneWayMs: 22, steps: [fault("freeze", 36_252), { ...free, afterMs: 409 }] },
  ],
  "a Redlock grant that a blocked event loop has used up is not a busy lock": [
    redlockWorld(),
    { steps: [{ ...free, do: "acquire", waitMs: 12_000, afterMs: 0 }, fault("block", 29_698, 1)] },
  ],
  "a grant that must be renewed after a blocked event loop gets the blocked time back": [
    redlockWorld(),
    { oneWayMs: 40, steps: [{ ...free, do: "acquire", waitMs: 12_000, afterMs: 10_000 }, fault("block", 11_907, 7)] },
  ],
  "a Redlock request gets its own response if the one ahead of it leaves without any": [
    redlockWorld(),
    { storeWaitMs: 1_000, oneWayMs: 13, steps: [9, 3_000].map((waitMs) => ({ ...busy, waitMs })) },
  ],
  "a Redlock client that is blocked while it reconnects reports no outage": [
    redlockWorld(),
    {
      seed: 3,
      oneWayMs: 40,
      steps: [
        fault("reset", 1_000, 10_000),
        { do: "acquire", isBusy: false, waitMs: 1_001, afterMs: 31 },
        fault("block", 8_000, 12),
        { do: "acquire", isBusy: false, waitMs: 12_000, afterMs: 0 },
      ],
    },
  ],
  "a Redlock request does not take its own unanswered votes for a holder": [
    redlockWorld(),
    {
      seed: 432_018,
      storeWaitMs: 5_000,
      oneWayMs: 22,
      steps: [{ do: "acquireAll", isBusy: false, waitMs: 765, afterMs: 2_220 }, fault("stall", 10_138, 46)],
    },
  ],
};

function play([kind, program]) {
  return playOutages({ seed: 1, oneWayMs: 0, ...program }, kind);
}

for (const [name, example] of Object.entries(EXAMPLES))
  test(name, async () => assert.deepEqual(await play(example), []));

test("injected bug: a request is withdrawn only once", async (t) => {
  t.mock.method(ReleaseRetries.prototype, "repeat", () => {});
  const example = EXAMPLES["a copy of a request that arrives after the release is withdrawn"];
  assert.match((await play(example)).join(), /^orphan/);
});

test("injected bug: time counts while the event loop is blocked", async (t) => {
  t.mock.method(Stopwatch.prototype, "nowMs", () => systemClock.monotonicMs());
  const example = EXAMPLES["an event loop that is blocked beyond waitMs is not an outage"];
  assert.match((await play(example)).join(), /^healthy-unavailable/);
});
