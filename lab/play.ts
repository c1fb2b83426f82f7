/** The laboratory's API, which the page, the pictures and the tests use in Node.js and in browsers. */
import { playLock } from "./play-lock.ts";
import type { Run } from "./run.ts";
import type { Settings } from "./scenario.ts";
import { SCENARIOS } from "./scenarios/index.ts";

export type { DataChange, Fault, Measures, Message, Run, ServerState, Violation } from "./run.ts";
export { defaultSettings, type Range, type Scenario, type Settings } from "./scenario.ts";
export { SCENARIOS } from "./scenarios/index.ts";

export interface Runs {
  readonly naive: Run;
  readonly holdfast: Run;
}

/**
 * Simulates a scenario with the naive lock and with Holdfast, using the same servers, program and faults. The seed
 * determines the result.
 */
export async function play(id: string, settings: Settings = {}, seed = 1): Promise<Runs> {
  const scenario = SCENARIOS.find((each) => each.id === id);
  if (scenario === undefined)
    throw new TypeError(`no problem is called ${id}; there are ${SCENARIOS.map((each) => each.id).join(", ")}`);
  return {
    naive: await playLock(scenario, "naive", settings, seed),
    holdfast: await playLock(scenario, "holdfast", settings, seed),
  };
}
