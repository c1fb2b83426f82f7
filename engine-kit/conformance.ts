/** Binds the conformance cases to one engine, for any test runner. */
import { systemClock } from "../src/runtime/clock.ts";
import { disturbs, lacking, missing, type Case, type CaseDefinition, type Covered, type RunOptions } from "./case.ts";
import { CASES } from "./cases/index.ts";
import { within } from "./expect.ts";
import { NotApplicable, Stage } from "./stage.ts";
import type { StallWatch } from "./stalls.ts";
import type { Subject } from "./subject.ts";
import { isTimeoutFailure } from "./timeout-failure.ts";
import { retryOnTimingError, TimingError } from "./timing.ts";

/** A case may last this many times the subject's `patienceMs`. */
const CASE_TIMEOUT_FACTOR = 4;

/** Returns every case, bound to `subject`. Call `subject.start` before running any of them. */
export function conformanceCases(subject: Subject): Case[] {
  return CASES.map((definition) => caseFor(subject, definition));
}

function caseFor(subject: Subject, definition: CaseDefinition): Case {
  const { id, title, needs, otherwise, incidents = [] } = definition;
  const base = { id, promise: id.slice(0, id.indexOf("/")) as Covered, title, needs, incidents: [], alone: false };
  const trait = lacking(subject.traits, needs);
  if (trait !== undefined && otherwise !== undefined) {
    const refusal = { id, needs: {}, ...otherwise };
    return { ...base, title: refusal.title, needs: {}, status: "refuses", run: () => run(subject, refusal) };
  }
  const lack = trait === undefined ? missing(subject, needs) : `not promised (trait ${trait})`;
  if (lack !== undefined) return { ...base, status: `not applicable: ${lack}`, run: async () => {} };
  return {
    ...base,
    incidents,
    status: "runs",
    alone: disturbs(needs),
    run: (options) => run(subject, definition, options),
  };
}

async function run(
  subject: Subject,
  { id, body, timingSensitive }: CaseDefinition,
  options: RunOptions = {},
): Promise<void> {
  const {
    retry = true,
    onRetry = console.warn,
    onSkip = (reason) => console.warn(`${id}: ${reason}`),
    onUnchecked = (requirement) => console.warn(`not checked: ${requirement}`),
  } = options;
  async function attempt(scale: number, evidence?: StallWatch): Promise<void> {
    const stage = new Stage(subject, id, scale, evidence);
    const alive = systemClock.stayAlive();
    let hasWrongResult = false;
    try {
      await within(scale * CASE_TIMEOUT_FACTOR * stage.hangMs, "the case", body(stage));
    } catch (error) {
      hasWrongResult = !(error instanceof NotApplicable || error instanceof TimingError || isTimeoutFailure(error));
      if (!(error instanceof NotApplicable)) throw error;
      onSkip(`not applicable: ${error.message}`);
    } finally {
      for (const requirement of stage.unchecked) onUnchecked(requirement);
      const ended = stage.end().finally(() => alive.cancel());
      // A timeout of the cleanup must not replace a wrong result, which would then appear to be worth repeating.
      await (hasWrongResult ? ended.catch(() => {}) : ended);
    }
  }
  if (timingSensitive === undefined || !retry) await attempt(1);
  else await retryOnTimingError(`${id}: ${timingSensitive}`, onRetry, attempt);
}
