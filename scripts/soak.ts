/** Runs every deployment and scenario of the fault suite with new seeds, and prints one table. See internals/faults.md. */
import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";
import { connect } from "../src/index.ts";
import { buildCheckout } from "../test/faults/suite/build.ts";
import { SCENARIOS } from "../test/faults/suite/deployment.ts";
import { DEPLOYMENTS } from "../test/faults/suite/deployments/index.ts";
import { coverageTable, details, page, table } from "../test/faults/suite/report.ts";
import { isClean, type RunResult, type SavedResults } from "../test/faults/suite/result.ts";
import { COMMON_HELP, COMMON_OPTIONS, plan, readOptions, usage, type Plan } from "./fault-options.ts";
import { formatted } from "./format.ts";
import { buildRelease } from "./releases.ts";

const HELP = `Usage: npm run soak -- [OPTIONS]
${COMMON_HELP}
  --jobs N          how many runs proceed concurrently (default: 1)
  --write           replace the row of each run in internals/faults.md and internals/faults.json when it ends`;
const PAGE = join(import.meta.dirname, "../internals/faults.md");
const SAVED = join(import.meta.dirname, "../internals/faults.json");
/** Serializes `--write` among concurrent invocations. */
const LOCK_FILE = join(import.meta.dirname, "../.runtimes/soak.db");
/** The final checks, and the procedure in progress when the time is up, take a few minutes at most. */
const OVERTIME_MS = 10 * 60_000;
const ERROR_LINES = 20;

const options = {
  ...COMMON_OPTIONS,
  jobs: { type: "string", default: "1" },
  write: { type: "boolean", default: false },
} as const;
const values = readOptions(HELP, () => parseArgs({ options }));
const { runs, minutes } = plan(values);
const jobs = Number(values.jobs);
if (!(Number.isInteger(jobs) && jobs >= 1 && jobs <= 64))
  usage(`--jobs must be an integer from 1 to 64; received ${values.jobs}`);
await (values.release === undefined ? buildCheckout() : buildRelease(values.release));
const commit = values.write ? (values.release ?? currentCommit()) : "";

function currentCommit(): string {
  return execFileSync("git", ["rev-parse", "--short", "HEAD"], { cwd: import.meta.dirname, encoding: "utf8" }).trim();
}

const running = new Set<{ kill(): unknown }>();
// On SIGTERM a run stops its own servers and clients.
for (const signal of ["SIGINT", "SIGTERM"] as const) {
  process.on(signal, () => {
    for (const child of running) child.kill();
    process.exit(1);
  });
}

/** Each run has a process of its own, because its proxies and stall measurements need an idle event loop. */
async function runOne({ engine, scenario }: Plan["runs"][number]): Promise<RunResult> {
  const seed = randomInt(1e6);
  const flags = Object.entries({ engine, scenario, seed, minutes, release: values.release, keep: values.keep }).flatMap(
    ([flag, value]) => (value === undefined ? [] : [`--${flag}`, String(value)]),
  );
  const child = spawn(process.execPath, [join(import.meta.dirname, "faults.ts"), "--json", ...flags], {
    stdio: ["ignore", "pipe", "pipe"],
    timeout: Math.ceil(minutes * 60_000) + OVERTIME_MS,
  });
  running.add(child);
  const [output, log] = await Promise.all([text(child.stdout), text(child.stderr), once(child, "exit")]);
  running.delete(child);
  const nothing = {
    deployment: "unknown",
    faults: {},
    quietPeriods: 0,
    requests: 0,
    grants: 0,
    writes: 0,
    violations: {},
    excused: {},
    pictures: [],
  };
  const complaints = [`the run ended without a result:\n${log.split("\n").slice(-ERROR_LINES).join("\n")}`];
  const [result = { ...nothing, engine, scenario, seed, minutes, complaints }] = JSON.parse(
    output || "[]",
  ) as RunResult[];
  console.error(`${isClean(result) ? "passed" : "FAILED"}: npm run faults -- ${flags.join(" ")}`);
  if (!isClean(result)) console.error(`${details(result)}\n`);
  return result;
}

async function write(result: RunResult): Promise<void> {
  mkdirSync(dirname(LOCK_FILE), { recursive: true });
  const locks = await connect(`sqlite:${LOCK_FILE}`);
  await locks.request("results", async () => {
    const { runs: earlier } = JSON.parse(readFileSync(SAVED, "utf8")) as SavedResults;
    const rows = [...earlier, { ...result, commit, jobs }];
    const order = Object.keys(DEPLOYMENTS);
    const rank = (row: RunResult): number =>
      order.indexOf(row.engine) * SCENARIOS.length + SCENARIOS.indexOf(row.scenario);
    const saved: SavedResults = {
      machine: `${process.platform} ${process.arch} with ${availableParallelism()} cores and Node.js ${process.versions.node}`,
      runs: [...new Map(rows.map((row) => [`${row.engine} ${row.scenario}`, row])).values()].toSorted(
        (left, right) => rank(left) - rank(right),
      ),
    };
    writeFileSync(SAVED, await formatted(SAVED, JSON.stringify(saved)));
    writeFileSync(PAGE, await formatted(PAGE, page(readFileSync(PAGE, "utf8"), saved)));
  });
  await locks.close();
}

const results: RunResult[] = [];
const remaining = runs.entries();
await Promise.all(
  Array.from({ length: jobs }, async () => {
    for (const [index, run] of remaining) {
      const result = (results[index] = await runOne(run));
      if (values.write) await write(result);
    }
  }),
);
console.log(`${table(results)}\n\njudged / waived:\n${coverageTable(results)}`);
process.exitCode = results.every(isClean) ? 0 : 1;
