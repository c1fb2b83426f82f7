/** The reports of a commit's release checks, one directory for each, and whether they allow publishing. */
import { spawnSync } from "node:child_process";
import { existsSync, globSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { readFindings } from "./findings.ts";
import type { StepAttempt } from "./run-step.ts";

/** Describes a safety violation that the soak or a user has found. The commit that fixes it deletes the file. */
const BLOCKERS = "internals/release-blockers.md";

export interface Report {
  readonly commit: string;
  readonly machine: string;
  readonly startedAt: string;
  readonly seconds: number;
  /** The name of every step of the check, including those that did not run or had already passed. */
  readonly steps: readonly string[];
  readonly attempts: readonly StepAttempt[];
}

export function saveReport(directory: string, report: Report): void {
  const path = join(directory, "report");
  writeFileSync(path, JSON.stringify(report, null, 2), { flush: true });
  renameSync(path, `${path}.json`);
  writeFileSync(`${path}.txt`, `${describeReport(report)}\n`);
}

/** Oldest first. `records` is named after one commit. A report of another commit that was copied there is ignored. */
export function readReports(records: string): Report[] {
  return globSync("*/report.json", { cwd: records })
    .map((file) => JSON.parse(readFileSync(join(records, file), "utf8")) as Report)
    .filter(({ commit }) => commit === basename(records))
    .toSorted((left, right) => left.startedAt.localeCompare(right.startedAt));
}

/** The attempts of every check of the commit, oldest first. */
export function readAttempts(records: string): StepAttempt[] {
  return readReports(records).flatMap(({ attempts }) => attempts);
}

/**
 * The reasons why no further check can release this commit. Failures are read from the steps' own files, because a
 * check that was killed has not added its last step to the report.
 */
export function finalRefusals(records: string, checkout: string = "."): string[] {
  const failures = globSync("*/*.jsonl", { cwd: records })
    .flatMap((file) => readFindings(join(records, file)))
    .filter(({ kind }) => kind === "failed")
    .map(({ text }) => `failed: ${text}`);
  const blocked = [...(existsSync(join(checkout, BLOCKERS)) ? ["this commit"] : []), ...blockedBranches(checkout)];
  return [...blocked.map((place) => `${BLOCKERS} in ${place} lists an open safety violation`), ...failures];
}

/** The soak finds a violation after the commit that has it, so a later commit of the same branch describes it. */
function blockedBranches(cwd: string): string[] {
  const git = (...args: string[]): string => spawnSync("git", args, { cwd, encoding: "utf8" }).stdout;
  const branches = git("branch", "--all", "--contains=HEAD", "--format=%(refname)").match(/^refs\/.+/gm) ?? [];
  return branches.filter((branch) => git("ls-tree", branch, BLOCKERS) !== "");
}

/**
 * Empty if the commit may be published. The steps of separate checks add up, which hides nothing: the commit determines
 * the seeds, and a failure is final.
 */
export function refusals(records: string, steps: readonly string[], checkout: string = "."): string[] {
  const final = finalRefusals(records, checkout);
  if (final.length > 0) return final;
  const attempts = readAttempts(records);
  const remaining = steps.filter((step) => !hasPassed(step, attempts));
  return remaining.length === 0 ? [] : [`no check of this commit has passed these steps: ${remaining.join(", ")}`];
}

export function hasPassed(step: string, attempts: readonly StepAttempt[]): boolean {
  return attempts.some((attempt) => attempt.step === step && attempt.verdict === "passed");
}

export function describeAttempt({ step, isRepetition, command, verdict, findings, seconds, log }: StepAttempt): string {
  return [
    `${verdict}: ${step}${isRepetition ? ", repeated alone" : ""} (${minutesOf(seconds)})`,
    command,
    ...findings.map(({ kind, text }) => `${kind}: ${text.replaceAll("\n", "\n    ")}`),
    ...(verdict === "passed" ? [] : [`see ${log}`]),
  ].join("\n  ");
}

export function describeTotals(report: Report): string {
  const { steps, attempts, seconds } = report;
  const passed = steps.filter((step) => hasPassed(step, attempts));
  const failed = attempts.filter(({ verdict }) => verdict === "failed");
  const repeated = attempts.filter(({ isRepetition }) => isRepetition);
  const counts = `${passed.length} of ${steps.length} steps passed, ${failed.length} failed, ${repeated.length} repeated`;
  return `${counts}, in ${minutesOf(seconds)}`;
}

export function describeReport(report: Report): string {
  const heading = `Release check of ${report.commit}, started at ${report.startedAt} on ${report.machine}`;
  return [heading, ...report.attempts.map(describeAttempt), describeTotals(report)].join("\n");
}

function minutesOf(seconds: number): string {
  return `${(seconds / 60).toFixed(1)} min`;
}
