/** The closing lines of a test run. */
import { dirname } from "node:path";
import type { Outcome } from "./run-file.ts";

const SLOWEST_LISTED = 10;

/** `longFiles` are those that the run left out. */
export function summary(outcomes: readonly Outcome[], longFiles: readonly string[]): string {
  const lines = describeOmissions(outcomes, longFiles);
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
  const retries = outcomes.flatMap(({ file, retries }) => retries.map(({ reason }) => `retried: ${file}: ${reason}`));
  const failures = outcomes.flatMap(({ file, failures }) => failures.map((name) => `failed: ${file}: ${name}`));
  const circumstances = outcomes
    .filter((outcome) => outcome.failures.length > 0)
    .flatMap(({ file, circumstances }) => circumstances.map((text) => `when ${file} failed: ${text}`));
  const passed = outcomes.reduce((sum, outcome) => sum + outcome.passes.length, 0);
  return [
    ...lines,
    ...retries,
    ...circumstances,
    ...failures,
    `${retries.length} ${retries.length === 1 ? "retry" : "retries"} of timing-sensitive tests`,
    `${passed} passed, ${failures.length} failed, ${skips.length} skipped`,
  ].join("\n");
}

function describeOmissions(outcomes: readonly Outcome[], longFiles: readonly string[]): string[] {
  const lines: string[] = [];
  if (longFiles.length > 0) {
    const directories = [...Map.groupBy(longFiles, dirname)].map(
      ([directory, files]) => `${directory} (${files.length})`,
    );
    lines.push(`omitted (${longFiles.length}): long files, which --all --list names`, `  in ${directories.join(", ")}`);
  }
  const sampled = outcomes.filter(({ omissions }) => omissions.length > 0);
  if (sampled.length > 0) {
    lines.push(
      `omitted (${sampled.flatMap(({ omissions }) => omissions).length}): tests and rows, which each file's report names`,
      `  in ${sampled.map(({ file, omissions }) => `${file} (${omissions.length})`).join(", ")}`,
    );
  }
  return lines;
}
