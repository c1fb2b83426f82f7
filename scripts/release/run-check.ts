/** The order of a release check: each stage in turn, and one repetition of a step that was inconclusive. */
import { repetitionOf, runStep, type StepAttempt, type Step, type StepContext } from "./run-step.ts";

/** Steps that run concurrently. */
export type Stage = readonly Step[];

export interface CheckOptions extends StepContext {
  /** Continues after a failure, to learn what else fails. */
  readonly keepGoing: boolean;
  readonly onAttempt: (attempt: StepAttempt) => void;
}

/** Without repetitions. */
export function expectedMinutes(stages: readonly Stage[]): number {
  return stages.reduce((sum, stage) => sum + Math.max(...stage.map(({ minutes }) => minutes)), 0);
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

  for (const stage of stages) {
    if (shouldStop()) return;
    const results = await Promise.all(stage.map(async (step) => ({ step, attempt: await run(step, false) })));
    for (const { step, attempt } of results) {
      if (attempt.verdict === "inconclusive" && !shouldStop()) await run(repetitionOf(step, attempt), true);
    }
  }
}
