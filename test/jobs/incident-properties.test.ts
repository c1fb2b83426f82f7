/** A few seconds of generated incidents, with the run's seed. */
import { test } from "node:test";
import { SEED } from "../seed.ts";
import { checkOnMemory } from "./incident-properties.ts";

test("a tick has one record through deploys, crashes, pauses, triggers and flushes", async () => {
  await checkOnMemory(["current"], { seed: SEED, numRuns: 12 });
});

test("that also holds through rollbacks to the previous release", async () => {
  await checkOnMemory(["current", "previous"], { seed: SEED, numRuns: 6 });
});
