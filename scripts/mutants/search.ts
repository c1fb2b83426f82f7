/**
 * Finds the mutants that a test file kills. Most files kill none, so a file runs with a whole group of mutants at once,
 * and a failure is traced to one of them by bisection.
 */
import type { Mutant } from "./mutant.ts";
import type { Failure, Target, TestRun } from "./run-test.ts";

/** Only starts an investigation. A kill by timeout is measured against the baseline. */
const FIRST_TIMEOUT_MS = 25_000;
const FAST_FILE_TIMEOUT_MS = 5_000;
const BASELINE_TIMEOUT_MS = 180_000;
const TIMEOUT_FACTOR = 3;
const TIMEOUT_MARGIN_MS = 8_000;

export type Runner = (target: Target, mutants: readonly Mutant[], stepTimeoutMs: number) => Promise<TestRun>;

/** A failure without a mutant means that the file fails on the original code. */
export interface Finding {
  readonly mutant?: Mutant;
  readonly failure: Failure;
}

/** For a fast file that kills most mutants, which a bisection would only slow down. */
export async function* searchAlone(run: Runner, file: string, mutant: Mutant): AsyncGenerator<Finding> {
  const { failure } = await run({ file }, [mutant], FAST_FILE_TIMEOUT_MS);
  if (failure === undefined) return;
  const kill = await confirm(run, { file, test: failure.test }, mutant, BASELINE_TIMEOUT_MS);
  if (kill === undefined) yield* searchWholeFile(run, file, [mutant]);
  else yield kill;
}

export async function* searchFile(run: Runner, file: string, group: readonly Mutant[]): AsyncGenerator<Finding> {
  let alive = group;
  let timeoutMs = FIRST_TIMEOUT_MS;
  let isSecondAttempt = false;
  while (alive.length > 0) {
    const { failure } = await run({ file }, alive, timeoutMs);
    if (failure === undefined) return;
    const target = { file, test: failure.test };
    const baseline = await run(target, [], BASELINE_TIMEOUT_MS);
    const kill = baseline.failure === undefined ? await bisect(run, target, alive, timeoutAfter(baseline)) : undefined;
    if (kill !== undefined) {
      yield kill;
      alive = alive.filter((mutant) => mutant !== kill.mutant);
    } else if (isSecondAttempt) {
      yield* searchWholeFile(run, file, alive);
      return;
    }
    isSecondAttempt = kill === undefined;
    timeoutMs = Math.max(timeoutMs, timeoutAfter(baseline));
  }
}

/** The slow search, for a failure that depends on the file's other tests or on several mutants. */
async function* searchWholeFile(run: Runner, file: string, group: readonly Mutant[]): AsyncGenerator<Finding> {
  const baseline = await run({ file }, [], BASELINE_TIMEOUT_MS);
  if (baseline.failure !== undefined) {
    yield { failure: baseline.failure };
    return;
  }
  const timeoutMs = timeoutAfter(baseline);
  const groups = halves(group).filter((half) => half.length > 0);
  for (const suspects of groups) {
    if (suspects.length === 1) {
      const kill = await bisect(run, { file }, suspects, timeoutMs);
      if (kill !== undefined) yield kill;
    } else if ((await run({ file }, suspects, timeoutMs)).failure !== undefined) {
      groups.push(...halves(suspects));
    }
  }
}

async function bisect(
  run: Runner,
  target: Target,
  suspects: readonly Mutant[],
  timeoutMs: number,
): Promise<Finding | undefined> {
  const [first, second] = halves(suspects);
  const [mutant] = first;
  if (mutant === undefined) return undefined;
  // A premature timeout while narrowing only wastes the search.
  const attempt = await run(target, first, first.length > 1 ? timeoutMs / 2 : timeoutMs);
  if (attempt.failure === undefined) return bisect(run, target, second, timeoutMs);
  return first.length > 1 ? bisect(run, target, first, timeoutMs) : confirm(run, target, mutant, timeoutMs);
}

/** The target has failed with `mutant` alone. A kill requires that it now passes without it, and then fails with it again. */
async function confirm(run: Runner, target: Target, mutant: Mutant, timeoutMs: number): Promise<Finding | undefined> {
  const baseline = await run(target, [], timeoutMs);
  if (baseline.failure !== undefined) return undefined;
  const { failure } = await run(target, [mutant], timeoutAfter(baseline));
  return failure === undefined ? undefined : { mutant, failure };
}

function halves(mutants: readonly Mutant[]): [Mutant[], Mutant[]] {
  const middle = Math.ceil(mutants.length / 2);
  return [mutants.slice(0, middle), mutants.slice(middle)];
}

function timeoutAfter(baseline: TestRun): number {
  return Math.ceil(TIMEOUT_FACTOR * baseline.longestStepMs + TIMEOUT_MARGIN_MS);
}
