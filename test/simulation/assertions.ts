/** The assertions that the tests of all worlds share. */
import assert from "node:assert/strict";
import { SEED } from "../seed.ts";
import { type Focus, programOf } from "./generate.ts";
import { type Outcome, play, report } from "./play.ts";
import type { SettingKind } from "./setting.ts";

const MIN_GRANTS_PER_SEED = 10;

// The engines warn about the faults that the worlds inject.
process.removeAllListeners("warning");

/** `seeds` consecutive seeds must violate nothing. They start at the run's seed, which is new in each full run. */
export async function assertSeedsPass(kind: SettingKind, seeds: number, focus?: Focus): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  for (let seed = SEED; seed < SEED + seeds; seed++) {
    const outcome = await play(programOf(seed, kind, focus), kind);
    if (outcome.complaints.length > 0) assert.fail(await report(outcome, kind));
    outcomes.push(outcome);
  }
  const grants = outcomes.reduce((sum, outcome) => sum + outcome.grants, 0);
  assert.ok(grants > seeds * MIN_GRANTS_PER_SEED, `only ${grants} grants: the simulation has hardly locked anything`);
  return outcomes;
}

/** Returns the first outcome that violates a check matching `check`. */
export async function assertFound(kind: SettingKind, check: RegExp, focus: Focus, seeds = 100): Promise<Outcome> {
  for (let seed = 1; seed <= seeds; seed++) {
    const outcome = await play(programOf(seed, kind, focus), kind);
    if (outcome.complaints.some((complaint) => check.test(complaint.check))) return outcome;
  }
  throw new Error(`${seeds} seeds did not violate ${check}`);
}

export async function assertDeterministic(kind: SettingKind): Promise<void> {
  const historyOf = async (seed: number) => (await play(programOf(seed, kind), kind)).history;
  const first = await historyOf(7);
  assert.notDeepEqual(await historyOf(8), first);
  assert.deepEqual(await historyOf(7), first);
}
