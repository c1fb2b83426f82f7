/** A stall hits tests at random. A test that is retried on every engine, or in consecutive runs, is late by itself. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Outcome } from "./run-file.ts";

/** For each test file, the tests that were retried in its last run. */
const HISTORY = "node_modules/.cache/retries";
/** Two files that start together reach the same case during the same stall. */
const MIN_ENGINES = 3;

/** Adds a failure for each recurring retry, and records the retries for the next run. */
export function failRecurringRetries(outcomes: readonly Outcome[]): Outcome[] {
  return outcomes.map((outcome) => {
    const retried = retriedTests(outcome);
    const before = replaceHistory(outcome.file, retried);
    const failures = [...outcome.failures];
    for (const test of retried) {
      if (before.includes(test)) failures.push(`${test} (retried in consecutive runs)`);
      else if (isRetriedEverywhere(test, outcomes)) failures.push(`${test} (retried on every engine)`);
    }
    return { ...outcome, failures };
  });
}

function retriedTests({ retries }: Outcome): string[] {
  return [...new Set(retries.map(({ test }) => test))];
}

function isRetriedEverywhere(test: string, outcomes: readonly Outcome[]): boolean {
  const runs = outcomes.filter(({ passes }) => passes.includes(test));
  return runs.length >= MIN_ENGINES && runs.every((run) => retriedTests(run).includes(test));
}

function replaceHistory(file: string, retried: readonly string[]): string[] {
  const path = join(HISTORY, `${file}.txt`);
  const before = existsSync(path) ? readFileSync(path, "utf8").split("\n") : [];
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, retried.join("\n"));
  return before;
}
