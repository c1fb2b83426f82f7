/**
 * Runs the gate's tests on a random sample of mutants of HEAD. See internals/mutants.md.
 *
 *   npm run mutants                               100 mutants, with a new seed
 *   npm run mutants -- --seed 7 --count 20        a particular sample
 *   npm run mutants -- --area redis --area fence  only from these areas
 *   npm run mutants -- --jobs 2                   two areas at a time
 *   npm run mutants -- --resume RESULTS           continue an interrupted run
 *   npm run mutants -- --resume RESULTS FILE...   run test files of the working tree on its survivors, without saving
 */
import { execFileSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { cpSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { type Area, AREAS, isFocused, sourceFiles, testFiles } from "./mutants/areas.ts";
import { compatibleGroups, describeMutant, drawSample, type Mutant } from "./mutants/mutant.ts";
import { type Failure, runTest } from "./mutants/run-test.ts";
import { createSandbox, withMutants } from "./mutants/sandbox.ts";
import { scriptEdits } from "./mutants/script-edits.ts";
import { type Runner, searchAlone, searchFile } from "./mutants/search.ts";
import { typescriptEdits } from "./mutants/typescript-edits.ts";

const RESULTS_DIRECTORY = ".runtimes/mutants";

interface Results {
  readonly commit: string;
  readonly seed: number;
  readonly population: number;
  readonly mutants: (Mutant & { killedBy?: Failure })[];
  /** The test files that each area has completed. */
  readonly completed: Record<string, string[]>;
  readonly baselineFailures: Failure[];
}

const { values, positionals: newTests } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: "string", default: String(randomInt(1, 1_000_000)) },
    count: { type: "string", default: "100" },
    area: { type: "string", multiple: true, default: Object.keys(AREAS) },
    jobs: { type: "string", default: "1" },
    resume: { type: "string" },
  },
});

function usage(message: string): never {
  console.error(message);
  process.exit(2);
}

function areaNamed(name: string): Area {
  return AREAS[name] ?? usage(`--area accepts ${Object.keys(AREAS).join(", ")}; received ${name}.`);
}

async function draw(): Promise<Results> {
  const commit = execFileSync("git", ["rev-parse", "--short", "HEAD"], { encoding: "utf8" }).trim();
  const sandbox = await createSandbox(commit);
  const population: Mutant[] = [];
  for (const area of areas.keys()) {
    for (const file of sourceFiles(sandbox, areaNamed(area))) {
      const source = readFileSync(join(sandbox, file), "utf8");
      for (const edit of file.endsWith(".ts") ? await typescriptEdits(file, source) : scriptEdits(file, source)) {
        const line = source.slice(0, edit.start).split("\n").length;
        population.push({ area, file, line, original: source.slice(edit.start, edit.end), ...edit });
      }
    }
  }
  const seed = Number(values.seed);
  const mutants = drawSample(population, seed, Number(values.count));
  return { commit, seed, population: population.length, mutants, completed: {}, baselineFailures: [] };
}

function save(): void {
  if (newTests.length > 0) return;
  writeFileSync(`${resultsPath}.new`, JSON.stringify(results, undefined, 2));
  renameSync(`${resultsPath}.new`, resultsPath);
}

async function testArea(sandbox: string, name: string, area: Area): Promise<void> {
  const run: Runner = (target, mutants, timeoutMs) =>
    withMutants(sandbox, mutants, () => runTest(sandbox, target, timeoutMs));
  const completed = (results.completed[name] ??= []);
  const isDue = (file: string): boolean => (newTests.length > 0 ? newTests.includes(file) : !completed.includes(file));
  for (const file of testFiles(sandbox, area).filter(isDue)) {
    const alive = results.mutants.filter((mutant) => mutant.area === name && mutant.killedBy === undefined);
    console.log(`[${Math.round(process.uptime())} s] ${name}, ${alive.length} alive: ${file}`);
    const searches = isFocused(area, file)
      ? alive.map((mutant) => searchAlone(run, file, mutant))
      : compatibleGroups(alive).map((group) => searchFile(run, file, group));
    for (const search of searches) {
      for await (const { mutant, failure } of search) {
        if (mutant === undefined) {
          results.baselineFailures.push(failure);
        } else {
          Object.assign(mutant, { killedBy: failure });
          console.log(`killed: ${describeMutant(mutant)}\n  by ${describeFailure(failure)}`);
        }
        save();
      }
    }
    completed.push(file);
    save();
  }
}

/** Concurrent jobs share the iterator, so each area runs once. */
async function runJob(remaining: Iterable<[string, Area]>): Promise<void> {
  const sandbox = await createSandbox(results.commit);
  if (newTests.length > 0) cpSync("test", join(sandbox, "test"), { recursive: true });
  for (const [name, area] of remaining) await testArea(sandbox, name, area);
}

function describeFailure({ file, test = "the whole file", error }: Failure): string {
  return `${file}: ${test} (${error})`;
}

function printSummary(): void {
  const tested = results.mutants.filter(({ area }) => areas.has(area));
  const survivors = tested.filter(({ killedBy }) => killedBy === undefined);
  for (const survivor of survivors.map(describeMutant).sort()) console.log(`survived: ${survivor}`);
  for (const failure of results.baselineFailures) console.log(`fails without a mutant: ${describeFailure(failure)}`);
  console.log(`${tested.length - survivors.length} killed, ${survivors.length} survived`);
}

if (process.platform === "win32") usage("This command requires process groups. Run it on Linux or macOS.");
for (const flag of ["seed", "count", "jobs"] as const) {
  if (!/^[1-9]\d*$/.test(values[flag])) usage(`--${flag} must be a positive integer; received ${values[flag]}.`);
}
const areas = new Map(values.area.map((name) => [name, areaNamed(name)]));
for (const file of newTests) {
  if (values.resume === undefined) usage(`Test files require --resume; received ${file}.`);
  if (![...areas.values()].some((area) => testFiles(".", area).includes(file)))
    usage(`A test file must belong to an area in scripts/mutants/areas.ts; received ${file}.`);
}

mkdirSync(RESULTS_DIRECTORY, { recursive: true });
const results =
  values.resume === undefined ? await draw() : (JSON.parse(readFileSync(values.resume, "utf8")) as Results);
const resultsPath = values.resume ?? join(RESULTS_DIRECTORY, `${results.commit}-${results.seed}.json`);
save();
console.log(
  `${results.mutants.length} of ${results.population} mutants, seed ${results.seed}. Results: ${resultsPath}`,
);
const remaining = areas.entries();
await Promise.all(Array.from({ length: Number(values.jobs) }, () => runJob(remaining)));
printSummary();
process.exitCode = results.baselineFailures.length === 0 ? 0 : 1;
