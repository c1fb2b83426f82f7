/** Runs every deployment and scenario of the fault suite with new seeds, and prints one table. See internals/faults.md. */
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";
import { buildCheckout } from "../test/faults/suite/build.ts";
import { SAFETY_CHECKS } from "../test/faults/suite/findings.ts";
import { coverageTable, details, table } from "../test/faults/suite/report.ts";
import { exitCodeOf, type RunResult, unfinishedResult, verdictOf } from "../test/faults/suite/result.ts";
import { COMMON_HELP, COMMON_OPTIONS, OVERTIME_MS, plan, type Plan } from "./fault-options.ts";
import { buildRelease } from "./releases.ts";
import { readOptions, usage } from "./usage.ts";

const HELP = `Usage: npm run soak -- [OPTIONS]
${COMMON_HELP}
  --jobs N          how many runs proceed concurrently (default: 1)`;
const ERROR_LINES = 20;

const options = {
  ...COMMON_OPTIONS,
  jobs: { type: "string", default: "1" },
} as const;
const values = readOptions(HELP, () => parseArgs({ options }));
const { runs, minutes } = plan(values);
const jobs = Number(values.jobs);
if (!(Number.isInteger(jobs) && jobs >= 1 && jobs <= 64))
  usage(`--jobs must be an integer from 1 to 64; received ${values.jobs}`);
await (values.release === undefined ? buildCheckout() : buildRelease(values.release));

const running = new Set<{ kill(): unknown }>();
// On SIGTERM a run stops its own servers and clients.
for (const signal of ["SIGINT", "SIGTERM"] as const) {
  process.on(signal, () => {
    for (const child of running) child.kill();
    process.exit(1);
  });
}

/** Each run has a process of its own, because its proxies and stall measurements need an idle event loop. */
async function runOne(run: Plan["runs"][number]): Promise<RunResult> {
  const identity = { ...run, seed: randomInt(1e6), minutes };
  const flags = Object.entries({ ...identity, release: values.release, keep: values.keep }).flatMap(([flag, value]) =>
    value === undefined ? [] : [`--${flag}`, String(value)],
  );
  const child = spawn(process.execPath, [join(import.meta.dirname, "faults.ts"), "--json", ...flags], {
    stdio: ["ignore", "pipe", "pipe"],
    // A run reports its own hang first, unless its event loop is blocked.
    timeout: Math.ceil(minutes * 60_000) + 2 * OVERTIME_MS,
  });
  running.add(child);
  const [output, log] = await Promise.all([text(child.stdout), text(child.stderr), once(child, "exit")]);
  running.delete(child);
  const lastLines = log.split("\n").slice(-ERROR_LINES).join("\n");
  const [result = unfinishedResult(identity, `\n${lastLines}`)] = JSON.parse(output || "[]") as RunResult[];
  console.error(`${verdictOf(result)}: npm run faults -- ${flags.join(" ")}`);
  if (verdictOf(result) !== "passed") console.error(`${details(result)}\n`);
  return result;
}

const results: RunResult[] = [];
const remaining = runs.entries();
await Promise.all(
  Array.from({ length: jobs }, async () => {
    for (const [index, run] of remaining) results[index] = await runOne(run);
  }),
);
console.log(`${table(results)}\n\njudged / waived:\n${coverageTable(results)}`);
for (const { engine, scenario, seed, violations } of results) {
  const violated = Object.keys(violations).filter((check) => SAFETY_CHECKS.includes(check));
  if (violated.length > 0)
    console.log(
      `${engine} ${scenario}, seed ${seed} violated ${violated.join(", ")}. Add it to internals/release-blockers.md.`,
    );
}
process.exitCode = exitCodeOf(results);
