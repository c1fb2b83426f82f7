/**
 * The CPU time of each test file, in seconds. Every run is ordered by the committed times, so that the shards of
 * different machines agree. `npm run check` records new ones elsewhere, because a release requires a clean checkout.
 */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { Outcome } from "./run-file.ts";

const COMMITTED = "test/cpu-times.json";
const RECORDED = ".runtimes/cpu-times.json";
/** A file without a time is new, or long. It starts before the many light ones. */
const UNKNOWN_SECONDS = 5;

const committed = readTimes(COMMITTED);

/** Sorts the most expensive file first. */
export function byCpuTime(a: string, b: string): number {
  return (committed[b] ?? UNKNOWN_SECONDS) - (committed[a] ?? UNKNOWN_SECONDS);
}

/** Finds the line of print-cpu-time.ts. */
export function parseCpuSeconds(output: string): number | undefined {
  const [, seconds] = /CPU time of this file: ([\d.]+) s/.exec(output) ?? [];
  return seconds === undefined ? undefined : Number(seconds);
}

/** Keeps the times of existing files that this run has not measured, such as those of another shard. */
export function recordCpuTimes(outcomes: readonly Outcome[]): void {
  const times = { ...committed, ...readTimes(RECORDED) };
  for (const { file, cpuSeconds } of outcomes) if (cpuSeconds !== undefined) times[file] = cpuSeconds;
  const entries = Object.entries(times).filter(([file]) => existsSync(file));
  const sorted = Object.fromEntries(entries.toSorted(([a], [b]) => a.localeCompare(b)));
  mkdirSync(dirname(RECORDED), { recursive: true });
  writeFileSync(RECORDED, `${JSON.stringify(sorted, null, 2)}\n`);
}

function readTimes(path: string): Record<string, number> {
  return existsSync(path) ? (JSON.parse(readFileSync(path, "utf8")) as Record<string, number>) : {};
}
