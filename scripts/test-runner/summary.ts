/** The closing lines of a test run. */
import type { Outcome } from "./run-file.ts";

const SLOWEST_LISTED = 10;

export function summary(outcomes: readonly Outcome[]): string {
  const lines: string[] = [];
  if (outcomes.length > SLOWEST_LISTED) {
    const slowest = outcomes.toSorted((a, b) => b.seconds - a.seconds).slice(0, SLOWEST_LISTED);
    lines.push(`slowest: ${slowest.map(({ file, seconds }) => `${file} ${seconds} s`).join(", ")}`, "");
  }
  const skips = outcomes.flatMap(({ file, skips }) => skips.map((reason) => ({ file, reason })));
  // The report of each file has the individual reasons of the conformance kit.
  const groups = Map.groupBy(skips, ({ reason }) =>
    reason.replace(/^not applicable: .*/, "not applicable to the engine"),
  );
  for (const [reason, group] of groups) {
    lines.push(
      `skipped (${group.length}): ${reason}`,
      `  in ${[...new Set(group.map(({ file }) => file))].join(", ")}`,
    );
  }
  const retries = outcomes.flatMap(({ file, retries }) => retries.map((reason) => `retried: ${file}: ${reason}`));
  const failures = outcomes.flatMap(({ file, failures }) => failures.map((name) => `failed: ${file}: ${name}`));
  const passed = outcomes.reduce((sum, outcome) => sum + outcome.passed, 0);
  return [
    ...lines,
    ...retries,
    ...failures,
    `${retries.length} ${retries.length === 1 ? "retry" : "retries"} of timing-sensitive tests`,
    `${passed} passed, ${failures.length} failed, ${skips.length} skipped`,
  ].join("\n");
}
