/** `npm run release:check` decides whether this commit may be published. See internals/releasing.md. */
import { existsSync, mkdirSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { readOptions, usage } from "./usage.ts";
import { cleanCommit, recordsOf } from "./release/commit.ts";
import { missingPrerequisites } from "./release/prerequisites.ts";
import {
  describeAttempt,
  describeReport,
  describeTotals,
  finalRefusals,
  readAttempts,
  readReports,
  refusals,
  saveReport,
  type Report,
} from "./release/report.ts";
import { expectedMinutes, remainingStages, runCheck } from "./release/run-check.ts";
import type { StepAttempt } from "./release/run-step.ts";
import { releaseStages, stepNames } from "./release/steps.ts";

const HELP = `Usage: npm run release:check -- [OPTIONS] [WORD...]
Runs the steps that this commit has not passed yet. A failure is final for the commit.
  WORD          run only the steps whose name has every word, such as: faults redis
  --keep-going  run the remaining steps after a failure
  --list        print the steps with their expected minutes, and run nothing
  --status      print this commit's reports and whether it may be published, and run nothing
The exit code is 0 if every selected step has passed, and otherwise 1.`;

const options = {
  "keep-going": { type: "boolean", default: false },
  list: { type: "boolean", default: false },
  status: { type: "boolean", default: false },
  help: { type: "boolean", short: "h", default: false },
} as const;
const values = readOptions(HELP, () => {
  const parsed = parseArgs({ options, allowPositionals: true });
  return { values: { ...parsed.values, words: parsed.positionals } };
});

const commit = cleanCommit();
const records = recordsOf(commit);
const startedAt = new Date().toISOString();
// GitHub's artifacts cannot have a colon in a path.
const directory = join(records, startedAt.replaceAll(":", ""));
const stages = releaseStages(commit, directory)
  .map((stage) => stage.filter(({ name }) => values.words.every((word) => name.split(" ").includes(word))))
  .filter((stage) => stage.length > 0);
if (stages.length === 0) usage("No step matches. --list prints the steps.");

function printSteps(): void {
  for (const stage of stages)
    console.log(stage.map(({ name, minutes }) => `${name}: ${minutes.toFixed(1)} min`).join(", concurrently with "));
  console.log(`in all: ${Math.ceil(expectedMinutes(stages))} min`);
}

/** Returns whether the commit may be published. */
function printDecision(): boolean {
  const reasons = refusals(records, stepNames(commit));
  console.log(`${commit} ${reasons.length === 0 ? "may be published." : "cannot be published:"}`);
  for (const reason of reasons) console.log(`  ${reason}`);
  return reasons.length === 0;
}

/** Returns whether every selected step has passed. */
async function check(): Promise<boolean> {
  if (finalRefusals(records).length > 0) return printDecision();
  const earlier = readAttempts(records);
  const remaining = remainingStages(stages, earlier);
  const passedCount = stages.flat().length - remaining.flat().length;
  if (passedCount > 0) console.log(`Steps that this commit has already passed: ${passedCount}.`);
  if (remaining.length === 0) {
    printDecision();
    return true;
  }
  const files = stages.flat().flatMap(({ args }) => args.filter((arg) => !arg.startsWith("--")));
  const absent = files.filter((file) => !existsSync(file)).map((file) => `A step needs ${file}, which does not exist.`);
  const problems = [...missingPrerequisites(), ...absent];
  if (problems.length > 0) usage(`The release check cannot run here:\n${problems.join("\n")}`);

  const { platform, arch, versions } = process;
  const machine = `${platform} ${arch} with ${availableParallelism()} cores and Node.js ${versions.node}`;
  let report: Report = { commit, machine, startedAt, seconds: 0, steps: stepNames(commit), attempts: [] };
  const interruption = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => interruption.abort());
  function onAttempt(attempt: StepAttempt): void {
    console.log(describeAttempt(attempt));
    if (cleanCommit() !== commit) usage(`The checkout has left ${commit} during the check.`);
    report = { ...report, seconds: Math.ceil(process.uptime()), attempts: [...report.attempts, attempt] };
    saveReport(directory, report);
  }

  mkdirSync(directory, { recursive: true });
  console.log(
    `This should take ${Math.ceil(expectedMinutes(remaining))} minutes. The report and logs go to ${directory}.`,
  );
  const keepGoing = values["keep-going"];
  await runCheck(stages, { directory, signal: interruption.signal, earlier, keepGoing, onAttempt });
  console.log(describeTotals(report));
  printDecision();
  return remainingStages(remaining, report.attempts).length === 0;
}

if (values.list) printSteps();
else if (values.status) {
  for (const report of readReports(records)) console.log(`${describeReport(report)}\n`);
  process.exitCode = printDecision() ? 0 : 1;
} else process.exitCode = (await check()) ? 0 : 1;
