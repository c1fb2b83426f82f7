/** Shrinks a failing program. */
import type { Program, Step } from "./program.ts";

/**
 * Removes as many steps as possible while `fails` holds: first halves, then smaller pieces, then single steps. Source:
 * delta debugging ("ddmin") by A. Zeller and R. Hildebrandt. Makes at most `maxRuns` runs.
 */
export async function shrink(
  program: Program,
  fails: (program: Program) => Promise<boolean>,
  maxRuns = 400,
): Promise<Program> {
  let { steps } = program;
  let pieces = 2;
  for (let runs = 0; steps.length > 1 && runs < maxRuns;) {
    const size = Math.ceil(steps.length / pieces);
    let shorter: readonly Step[] | undefined;
    for (let at = 0; at < steps.length && runs < maxRuns; at += size, runs++) {
      const rest = [...steps.slice(0, at), ...steps.slice(at + size)];
      if (!(await fails({ ...program, steps: rest }))) continue;
      shorter = rest;
      break;
    }
    if (shorter !== undefined) {
      steps = shorter;
      pieces = Math.max(pieces - 1, 2);
    } else if (size === 1) break;
    else pieces = Math.min(pieces * 2, steps.length);
  }
  return { ...program, steps };
}
