/** The properties of `scheduleJob` with a new seed, for a minute or for HOLDFAST_SECONDS. */
import { test } from "node:test";
import { checkProperty, PROPERTIES } from "./schedule-properties.ts";

const SECONDS = Number(process.env["HOLDFAST_SECONDS"] ?? 60);
const BATCH = 50;

for (const property of PROPERTIES) {
  test(property.name, async (t) => {
    const untilMs = performance.now() + property.share * SECONDS * 1_000;
    const counts = { programs: 0, schedules: 0, ticks: 0, runs: 0 };
    const firstSeed = Number(process.env["HOLDFAST_SEED"] ?? Date.now() % 2 ** 31);
    // Batches, because a time limit would also cut off the shrinking of a failure.
    for (let seed = firstSeed + 1; performance.now() < untilMs; seed++) {
      await checkProperty(property, { seed, numRuns: BATCH }, counts);
    }
    t.diagnostic(`HOLDFAST_SEED=${firstSeed}: ${JSON.stringify(counts)}`);
  });
}
