/** `npm run release:check` runs the steps that this commit has not completed. See internals/releasing.md. */
import { parseArgs } from "node:util";
import { readOptions, usage } from "./usage.ts";
import { countStates, describeAttempt, readAttempts, runStep, stateOf } from "./release/attempts.ts";
import { cleanCommit, recordsOf } from "./release/commit.ts";
import { missingPrerequisites } from "./release/prerequisites.ts";
import { releaseSteps } from "./release/steps.ts";

const HELP = `Usage: npm run release:check -- [OPTIONS] [WORD...]
  WORD         only the steps whose name has every word, such as: faults redis
  --shard I/N  only every Nth step, from the Ith
  --status     print the results so far, and run nothing
The exit code is 0 if every selected step has passed, 1 if one has failed, and otherwise 3.`;

const options = {
  shard: { type: "string", default: "1/1" },
  status: { type: "boolean", default: false },
  help: { type: "boolean", short: "h", default: false },
} as const;
const values = readOptions(HELP, () => {
  const parsed = parseArgs({ options, allowPositionals: true });
  return { values: { ...parsed.values, words: parsed.positionals } };
});
const [shard = 0, shards = 0] = /^\d+\/\d+$/.test(values.shard) ? values.shard.split("/").map(Number) : [];
if (shard < 1 || shard > shards) usage(`--shard must be I/N with I between 1 and N; received ${values.shard}.`);

const commit = cleanCommit();
const directory = recordsOf(commit);
const steps = releaseSteps(commit);
const selected = steps
  .filter(({ name }) => values.words.every((word) => name.split(" ").includes(word)))
  .filter((_, index) => index % shards === shard - 1);
if (selected.length === 0) usage("No step matches. --status lists the steps.");

if (!values.status && selected.some((step) => stateOf(step, readAttempts(directory)) === "pending")) {
  const problems = missingPrerequisites();
  if (problems.length > 0) usage(`The release check cannot run here:\n${problems.join("\n")}`);
}

function confirmCommit(): void {
  if (cleanCommit() !== commit) usage(`The checkout has left ${commit} during the check.`);
}

const interruption = new AbortController();
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(signal, () => interruption.abort());

for (const attempt of readAttempts(directory)) console.log(describeAttempt(attempt));
for (const step of selected) {
  if (stateOf(step, readAttempts(directory)) !== "pending") continue;
  if (values.status || interruption.signal.aborted) console.log(`pending: ${step.name}`);
  else console.log(describeAttempt(await runStep(step, directory, interruption.signal, confirmCommit)));
}

const attempts = readAttempts(directory);
console.log(`${commit}: ${countStates(steps, attempts)}`);
const states = selected.map((step) => stateOf(step, attempts));
if (states.includes("failed")) process.exitCode = 1;
else if (states.includes("pending")) process.exitCode = 3;
