/** A simulated month of correct schedules, with a change to daylight saving time, late hosts and retries, warns only of its failed runs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { SEED } from "../seed.ts";
import { EXPRESSIONS, firings } from "./cron-fleet.ts";

const [FROM_MS, TO_MS] = [Date.UTC(2027, 2), Date.UTC(2027, 3)];
const MAX_DELAY_MS = 90_000;
const RETRY_DELAYS_MS = [10_000, 40_000, 300_000];
const TIME_ZONE = "Europe/Berlin";

/** One run in ten fails, and its host tries again unless the next tick comes first. Resolves to the number of attempts. */
async function simulate(cron, retryFailed, ticks) {
  const clock = new ManualClock({ wallMs: FROM_MS, seed: SEED });
  const name = crypto.randomUUID();
  const hosts = await Promise.all([0, 1, 2].map(() => connect(memory({ clock, name }))));
  const warnings = [];
  /** Without `retryFailed`, each later attempt at such a period warns of it. */
  const failedKeys = new Set();
  const onWarning = ({ message }) => {
    if (!failedKeys.has(/period (\S+) ran and failed/.exec(message)?.[1])) warnings.push(message);
  };
  const work = (_, { key }) => {
    if (clock.random() >= 0.1) return;
    if (!retryFailed) failedKeys.add(key);
    throw new Error("failed");
  };
  const pending = [];
  let attempts = 0;
  for (const [index, tickMs] of ticks.entries()) {
    const untilMs = ticks[index + 1] ?? TO_MS;
    pending.push(...hosts.map((host) => ({ host, atMs: tickMs + Math.floor(clock.random() * MAX_DELAY_MS) })));
    while (pending.sort((a, b) => a.atMs - b.atMs)[0]?.atMs < untilMs) {
      const { host, atMs } = pending.shift();
      await clock.advance(atMs - clock.wallMs());
      attempts++;
      const options = { cron, timeZone: TIME_ZONE, retryFailed, onWarning };
      await host.oncePer("job", options, work).catch((error) => {
        assert.equal(error.message, "failed");
        const retryMs = atMs + RETRY_DELAYS_MS[attempts % RETRY_DELAYS_MS.length];
        if (retryMs < untilMs - 2_500) pending.push({ host, atMs: retryMs });
      });
    }
  }
  await Promise.all(hosts.map((host) => host.close()));
  assert.deepEqual(warnings, [], `${cron} (seed ${SEED})`);
  return attempts;
}

for (const retryFailed of [false, true]) {
  test(`with retryFailed ${retryFailed}`, async (t) => {
    let attempts = 0;
    for (const cron of [...EXPRESSIONS, "* 2-3 * * *", "*/2 2-3 * * *", "*/5 * * * *"]) {
      attempts += await simulate(cron, retryFailed, firings(cron, TIME_ZONE, FROM_MS, TO_MS));
    }
    t.diagnostic(`${attempts} attempts`);
  });
}
