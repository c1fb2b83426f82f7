/** A few seconds of the properties of `scheduleJob`, with the run's seed. */
import { test } from "node:test";
import { SEED } from "../seed.ts";
import { checkProperty, PROPERTIES } from "./schedule-properties.ts";

const PROGRAMS = 80;

for (const property of PROPERTIES) {
  test(property.name, async () => {
    await checkProperty(property, { seed: SEED, numRuns: Math.round(property.share * PROGRAMS) });
  });
}

test("a series of skipped ticks ends if a replica with a slower clock has run one of them", async () => {
  const program = {
    store: "lease",
    seed: 1,
    options: { cron: "* * * * *", timeZone: "UTC" },
    replicas: [
      { startMs: 0, skewMs: 60_000, latencyMs: 0 },
      { startMs: -9, skewMs: -40, latencyMs: 4, stop: { atMs: 180_000, how: "close", finishMs: 1_000 } },
      { startMs: 240_000, skewMs: 0, latencyMs: 0 },
    ],
    work: [{ lengthMs: 150_000, throws: false, onAbort: "ignore" }],
    endMs: 510_000,
  };
  await checkProperty(PROPERTIES[0], { examples: [[program]], numRuns: 1 });
});

test("a run remains a success if the manager closes just after its callback has ended", async () => {
  const examples = Array.from({ length: 20 }, (_, step) => [
    {
      store: "lease",
      seed: 0,
      options: { cron: "* * * * *", timeZone: "UTC" },
      replicas: [
        { startMs: 0, skewMs: 0, latencyMs: 4, stop: { atMs: 180_250 + 2 * step, how: "close", finishMs: 0 } },
        { startMs: 240_000, skewMs: 0, latencyMs: 0 },
      ],
      work: [{ lengthMs: 200, throws: false, onAbort: "ignore" }],
      endMs: 250_000,
    },
  ]);
  await checkProperty(PROPERTIES[0], { examples, numRuns: examples.length });
});
