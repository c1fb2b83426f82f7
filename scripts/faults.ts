/** Seeded fault injection on real servers. See `npm run faults -- --help` and docs/faults.md. */
import { readFileSync, writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { format, resolveConfig } from "prettier";
import { DEPLOYMENTS } from "../test/faults/suite/deployments/index.ts";
import { details, page, table } from "../test/faults/suite/report.ts";
import { isClean, type RunResult } from "../test/faults/suite/result.ts";
import { runFaults } from "../test/faults/suite/run.ts";

const HELP = `Usage: npm run faults -- [OPTIONS]
  --engine NAME     repeatable: ${Object.keys(DEPLOYMENTS).join(", ")} (default: all)
  --seed N          repeatable (default: random)
  --minutes N       duration of each run (default: 1)
  --blocked-loops   only block event loops, with clients that use holdfast/thread
  --keep DIRECTORY  keep the histories of failed runs
  --json            print results as JSON on stdout, and progress on stderr
  --write           write the results to docs/faults.md and docs/faults.json
  --page FILE...    write those files from saved JSON results, without running`;

function parsed() {
  try {
    return parseArgs({
      allowPositionals: true,
      options: {
        engine: { type: "string", multiple: true, default: ["all"] },
        seed: { type: "string", multiple: true },
        minutes: { type: "string", default: "1" },
        keep: { type: "string" },
        "blocked-loops": { type: "boolean", default: false },
        json: { type: "boolean", default: false },
        write: { type: "boolean", default: false },
        page: { type: "boolean", default: false },
        help: { type: "boolean", short: "h", default: false },
      },
    });
  } catch (error) {
    return usage(`${error instanceof Error ? error.message : String(error)}\n\n${HELP}`);
  }
}

const { values, positionals } = parsed();
if (values.help) {
  console.log(HELP);
  process.exit();
}

const PAGE = "docs/faults.md";
const SAVED = "docs/faults.json";

function usage(message: string): never {
  console.error(message);
  process.exit(2);
}

async function writePage(results: readonly RunResult[]): Promise<void> {
  writeFileSync(SAVED, await format(JSON.stringify(results), { parser: "json" }));
  writeFileSync(
    PAGE,
    await format(page(readFileSync(PAGE, "utf8"), results), { ...(await resolveConfig(PAGE)), parser: "markdown" }),
  );
}

if (values.page) {
  await writePage(positionals.flatMap((file) => JSON.parse(readFileSync(file, "utf8")) as RunResult[]));
  process.exit();
}

const engines = values.engine.includes("all") ? Object.keys(DEPLOYMENTS) : values.engine;
for (const engine of engines) {
  if (!(engine in DEPLOYMENTS))
    usage(`--engine must be one of ${Object.keys(DEPLOYMENTS).join(", ")} or all; received ${engine}`);
}
const minutes = Number(values.minutes);
if (!(minutes > 0 && minutes <= 600)) usage(`--minutes must be above 0 and at most 600; received ${values.minutes}`);
const seeds = (values.seed ?? [String(Math.floor(Math.random() * 1e6))]).map(Number);
if (!seeds.every((seed) => Number.isSafeInteger(seed) && seed >= 0)) usage("--seed must be a non-negative integer");

const say = values.json ? console.error : console.log;
const results: RunResult[] = [];
for (const engine of engines) {
  for (const seed of seeds) {
    say(`${engine}, seed ${seed}: ${minutes} minutes of faults`);
    const result = await runFaults({
      engine,
      seed,
      minutes,
      blockedLoops: values["blocked-loops"],
      keep: values.keep,
      progress: (line) => say(`  ${line}`),
    });
    results.push(result);
    say(details(result));
  }
}
say(`\n${table(results)}`);
if (values.json) console.log(JSON.stringify(results, null, 2));
if (values.write) await writePage(results);
process.exitCode = results.every(isClean) ? 0 : 1;
