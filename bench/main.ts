/**
 * `npm run bench -- [SECTION…] [--effort FACTOR] [--previous COMMIT] [--smoke] [--pages-only]`
 *
 * Builds the package and measures the sections, by default all of them. After each one it saves the result in bench/results and
 * regenerates the pages and the charts. A section that fails, or whose control differs, keeps its earlier result.
 */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { buildRelease, PREVIOUS_RELEASE } from "../scripts/releases.ts";
import { temporaryDirectory } from "../servers/exit-cleanup.ts";
import { renderPages, ROOT } from "./page.ts";
import { RESULTS_DIRECTORY, SECTIONS } from "./results.ts";
import { hasUncommittedSource } from "./versions.ts";

/** A section that takes this many times as long as expected has hung. */
const TIMEOUT_FACTOR = 2.5;
const MIN_TIMEOUT_MS = 90_000;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    effort: { type: "string", default: "1" },
    previous: { type: "string", default: PREVIOUS_RELEASE },
    smoke: { type: "boolean", default: false },
    "pages-only": { type: "boolean", default: false },
  },
});
const known = Object.keys(SECTIONS);
const effort = Number(values.effort);
if (!positionals.every((name) => known.includes(name)) || !(effort >= 1 && effort <= 100)) {
  console.error(
    `usage: npm run bench -- [${known.join("|")}]... [--effort FACTOR] [--previous COMMIT] [--smoke] [--pages-only]`,
  );
  process.exit(64);
}
const directory = values.smoke ? (await temporaryDirectory("bench-results")).path : RESULTS_DIRECTORY;

async function publish(): Promise<void> {
  const pages = await renderPages(directory);
  if (!values.smoke) for (const [page, text] of pages) writeFileSync(join(ROOT, page), text);
}

/** Resolves to whether the section succeeded. */
async function measure(section: string): Promise<boolean> {
  const child = spawn(
    process.execPath,
    ["--no-warnings", join(import.meta.dirname, "section-program.ts"), section, directory],
    {
      stdio: "inherit",
      timeout: Math.ceil(
        Math.max(MIN_TIMEOUT_MS, (SECTIONS[section] ?? 0) * 1_000 * Math.max(1, effort) * TIMEOUT_FACTOR),
      ),
      env: {
        NODE_COMPILE_CACHE: join(ROOT, "node_modules/.cache/compile"),
        ...process.env,
        HOLDFAST_BENCH_EFFORT: String(effort),
        HOLDFAST_BENCH_PREVIOUS: values.previous,
        HOLDFAST_BENCH_SMOKE: values.smoke ? "1" : "0",
      },
    },
  );
  // SIGTERM lets the section stop its servers.
  const stop = (): boolean => child.kill();
  process.on("exit", stop);
  const [status] = (await once(child, "exit")) as [number | null];
  process.off("exit", stop);
  if (status !== 0) return false;
  await publish();
  return true;
}

await publish();
if (values["pages-only"]) process.exit(0);
if (!values.smoke && hasUncommittedSource()) {
  console.error("Results record their commit. Commit the changes in src first.");
  process.exit(1);
}
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
if (process.env["HOLDFAST_BUILT"] !== "1")
  execFileSync(process.execPath, ["scripts/build.ts"], { cwd: ROOT, stdio: "inherit" });
await buildRelease(values.previous);

const failed: string[] = [];
for (const section of positionals.length > 0 ? positionals : known) {
  console.log(`## ${section}\n`);
  if (await measure(section)) continue;
  console.error(`${section} failed or timed out\n`);
  failed.push(section);
}
if (failed.length > 0) console.error(`Run again: npm run bench -- ${failed.join(" ")}`);
process.exitCode = failed.length > 0 ? 1 : 0;
