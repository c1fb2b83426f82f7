/** Measures the longest delay of each retry layer during an outage, and checks that their sum fits into the lease. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Link } from "../../src/clients/redis/link.ts";
import { deadlineMs, renewalDueMs } from "../../src/core/contract/lease.ts";
import { renewalBackoff } from "../../src/core/locks/holds/auto-renewal.ts";
import { ReconnectLimit } from "../../src/runtime/reconnect-limit.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";

/** `start` receives a clock whose jitter is at its maximum, and an attempt that always fails. */
async function longestDelayMs(outageMs, start) {
  const clock = Object.assign(new ManualClock({ monotonicMs: 0 }), { random: () => 1 });
  const attempts = [];
  await start(clock, async () => {
    attempts.push(clock.monotonicMs());
    throw new Error("refused");
  });
  await clock.advance(1.5 * outageMs);
  return Math.max(...attempts.filter((atMs) => atMs <= outageMs).map((atMs, n) => attempts[n + 1] - atMs));
}

function repeat(clock, attempt, pauseMs) {
  attempt().catch(() => {});
  clock.after(pauseMs(), () => repeat(clock, attempt, pauseMs));
}

const LAYERS = {
  renewal(clock, attempt, lease) {
    const backoff = renewalBackoff({ clock }, lease);
    repeat(clock, attempt, () => backoff.next());
  },
  link(clock, ready) {
    new Link({ clock, openTimeoutMs: 5_000, open: () => ({ ready, close() {} }) }).wake();
  },
  async limit(clock, connect, { ttlMs }) {
    const limit = new ReconnectLimit(clock);
    const attempt = () => limit.attempt(connect);
    await Promise.allSettled(Array.from({ length: 100 }, attempt));
    repeat(clock, attempt, () => ttlMs / 1_000);
  },
};

for (const [engine, layers, factor, outagesMs] of [
  ["Redis", ["link", "limit"], 2, [250, 1_000, 15_000]],
  ["SQL, MongoDB and Kubernetes", ["renewal", "limit"], 2, [250, 1_000, 15_000]],
  ["Redlock", ["renewal", "link", "limit"], 2.5, [250, 1_000, 5_000]],
  ["Redlock", ["renewal", "link", "limit"], 2, [10_000, 15_000]],
] as const) {
  test(`${engine}: a lease of ${factor} times an outage from ${outagesMs[0]} ms outlasts the delays`, async () => {
    for (const outageMs of outagesMs) {
      // At 0, a rounding error could make the renewal due a step earlier.
      const lease = { from: { monoMs: 0.001, wallMs: 0 }, ttlMs: factor * outageMs };
      let renewedAtMs = renewalDueMs(lease) + outageMs;
      for (const layer of layers)
        renewedAtMs += await longestDelayMs(outageMs, (clock, attempt) => LAYERS[layer](clock, attempt, lease));
      assert.ok(renewedAtMs < deadlineMs(lease), `a lease of ${lease.ttlMs} ms is renewed after ${renewedAtMs} ms`);
    }
  });
}
