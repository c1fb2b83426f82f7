/**
 * A simulated year of common cron expressions, on three hosts with jitter and late starts. Each zone takes minutes of
 * CPU time, so the zones are divided among files to stay well within the time limit of one file.
 */
import { test } from "node:test";
import { ManualClock } from "../../src/testing/index.ts";
import { SEED } from "../seed.ts";
import { EXPRESSIONS, runFleet } from "./cron-fleet.ts";

export function testYear(timeZone: string): void {
  test(`no tick is dropped or repeated in ${timeZone}`, async (t) => {
    const clock = new ManualClock({ seed: SEED });
    let ticks = 0;
    for (const cron of EXPRESSIONS) {
      ticks += await runFleet(cron, timeZone, Date.UTC(2027, 0), Date.UTC(2028, 0), () => clock.random());
    }
    t.diagnostic(`${ticks} ticks`);
  });
}
