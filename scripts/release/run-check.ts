/**
 * The order of a release check: each stage in turn, and one repetition of a step that was inconclusive. A check resumes
 * where the earlier ones of its commit have stopped.
 */
import { hasPassed } from "./report.ts";
import { repetitionOf, runStep, type StepAttempt, type Step, type StepContext } from "./run-step.ts";

/** Steps that run concurrently. */
export type Stage = readonly Step[];

export interface CheckOptions extends StepContext {
  /** The attempts of the commit's earlier checks. */
  readonly earlier: readonly StepAttempt[];
  /** Continues after a failure, to learn what else fails. */
  readonly keepGoing: boolean;
  readonly onAttempt: (attempt: StepAttempt) => void;
}

/** Without repetitions. */
export function expectedMinutes(stages: readonly Stage[]): number {
  return stages.reduce((sum, stage) => sum + Math.max(...stage.map(({ minutes }) => minutes)), 0);
}

/** The stages without the steps that have passed. */
export function remainingStages(stages: readonly Stage[], attempts: readonly StepAttempt[]): Stage[] {
  return stages
    .map((stage) => stage.filter(({ name }) => !hasPassed(name, attempts)))
    .filter((stage) => stage.length > 0);
}

export async function runCheck(stages: readonly Stage[], options: CheckOptions): Promise<void> {
  let hasFailed = false;
  const shouldStop = (): boolean => options.signal.aborted || (hasFailed && !options.keepGoing);
  async function run(step: Step, isRepetition: boolean): Promise<StepAttempt> {
    const attempt = await runStep(step, options, isRepetition);
    hasFailed ||= attempt.verdict === "failed";
    options.onAttempt(attempt);
    return attempt;
  }
  /** An earlier inconclusive attempt counts as the first, so that interrupting a check gains no further one. */
  async function firstAttempt(step: Step): Promise<StepAttempt> {
    const earlier = options.earlier.find((each) => each.step === step.name && each.verdict === "inconclusive");
    return earlier ?? (await run(step, false));
  }

  for (const stage of remainingStages(stages, options.earlier)) {
    if (shouldStop()) return;
    const results = await Promise.all(stage.map(async (step) => ({ step, attempt: await firstAttempt(step) })));
    for (const { step, attempt } of results) {
      if (attempt.verdict === "inconclusive" && !shouldStop()) await run(repetitionOf(step, attempt), true);
    }
  }
}
