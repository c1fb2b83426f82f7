/** Seeded fault injection on real servers. See `npm run faults -- --help` and internals/faults.md. */
import { randomInt } from "node:crypto";
import { parseArgs } from "node:util";
import { unlessAborted } from "../src/runtime/abort.ts";
import { REDIS_CLIENT_VARIABLE, SCENARIOS } from "../test/faults/suite/deployment.ts";
import { RELEASE_VARIABLE } from "../test/faults/suite/product.ts";
import { releaseFindings } from "../test/faults/suite/release-policy.ts";
import { details, table } from "../test/faults/suite/report.ts";
import { exitCodeOf, type RunResult } from "../test/faults/suite/result.ts";
import { runFaults } from "../test/faults/suite/run.ts";
import { runAndSave, testedCommit } from "../test/faults/suite/saved-runs.ts";
import { WORKLOAD_NAMES } from "../test/faults/suite/workloads/index.ts";
import { COMMON_HELP, COMMON_OPTIONS, oneOf, OVERTIME_MS, plan } from "./fault-options.ts";
import { recordFindings } from "./release/findings.ts";
import { buildRelease } from "./releases.ts";
import { readOptions, usage } from "./usage.ts";

const HELP = `Usage: npm run faults -- [OPTIONS]
${COMMON_HELP}
  --seed N          repeatable (default: random)
  --workload NAME   repeatable: ${WORKLOAD_NAMES.join(", ")} (default: all)
  --fault TEXT      repeatable: only the server faults or procedures whose name contains TEXT
  --client NAME     the connection for Redis and Redlock: builtin, ioredis, redis (default: builtin)
  --list            print each deployment with every scenario that applies to it
  --json            print results as JSON on stdout, and progress on stderr
  --results FILE    also append what each result means for a release to FILE
The exit code is 0 if every run passed, 1 if one failed, and otherwise 3 if one was inconclusive.`;

const options = {
  ...COMMON_OPTIONS,
  seed: { type: "string", multiple: true },
  workload: { type: "string", multiple: true },
  fault: { type: "string", multiple: true },
  client: { type: "string" },
  list: { type: "boolean", default: false },
  json: { type: "boolean", default: false },
  results: { type: "string" },
} as const;
const values = readOptions(HELP, () => parseArgs({ options }));
if (values.list) {
  const all = plan({ ...values, scenario: [...SCENARIOS] }).runs;
  console.log(all.map(({ engine, scenario }) => `${engine} ${scenario}`).join("\n"));
  process.exit();
}
const { runs, minutes } = plan(values);
const workloads = values.workload && oneOf("workload", values.workload, WORKLOAD_NAMES);
const seeds = values.seed?.map(Number) ?? [randomInt(1e6)];
if (!seeds.every((seed) => Number.isSafeInteger(seed) && seed >= 0)) usage("--seed must be a non-negative integer");
if (values.release !== undefined) process.env[RELEASE_VARIABLE] = await buildRelease(values.release);
if (values.client !== undefined)
  [process.env[REDIS_CLIENT_VARIABLE]] = oneOf("client", [values.client], ["builtin", "ioredis", "redis"]);

const say = values.json ? console.error : console.log;
const flags = (["release", "client", "workload", "fault"] as const)
  .flatMap((flag) => [values[flag] ?? []].flat().map((value) => `--${flag} ${value}`))
  .join(" ");
const results: RunResult[] = [];
for (const { engine, scenario, load } of runs) {
  for (const seed of seeds) {
    say(`${engine}, ${scenario}, seed ${seed}: ${minutes} minutes of faults`);
    const progress = (line: string): void => say(`  ${line}`);
    const { fault: only, keep } = values;
    const commit = testedCommit();
    if (commit === undefined) progress("the code is not committed, so this run is saved as uncommitted");
    const identity = { engine, scenario, load, seed, minutes };
    const hang = AbortSignal.timeout(Math.ceil(minutes * 60_000) + OVERTIME_MS);
    const run = (): Promise<RunResult> =>
      unlessAborted(runFaults({ ...identity, workloads, only, keep, progress }), hang);
    const result = await runAndSave({ ...identity, flags }, { commit }, run);
    results.push(result);
    recordFindings(values.results, releaseFindings(result));
    say(details(result));
    // Only exiting stops the servers and clients of a run that hangs.
    if (hang.aborted) process.exit(1);
  }
}
say(`\n${table(results)}`);
if (values.json) console.log(JSON.stringify(results, null, 2));
// A fault that threw may have left a server running, which would keep this process alive.
process.stdout.write("", () => process.exit(exitCodeOf(results)));
