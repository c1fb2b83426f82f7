/** Interleaving and statistics. Contenders take turns, so that the machine's noise affects all of them alike. */
import { existsSync, readFileSync } from "node:fs";
import { cpus, totalmem } from "node:os";

/** A header row followed by data rows. */
export type Table = string[][];

/** Returns the results of each contender by round. The order rotates from round to round. */
export async function interleave<C, R>(
  contenders: readonly C[],
  rounds: number,
  measure: (each: C, round: number) => Promise<R>,
): Promise<R[][]> {
  const turns = contenders.map((contender) => ({ contender, results: [] as R[] }));
  for (let round = 0; round < rounds; round++) {
    const first = round % turns.length;
    for (const { contender, results } of [...turns.slice(first), ...turns.slice(0, first)])
      results.push(await measure(contender, round));
  }
  return turns.map(({ results }) => results);
}

export function percentile(values: readonly number[], fraction: number): number {
  return values.toSorted((left, right) => left - right)[Math.ceil(values.length * fraction) - 1] ?? NaN;
}

export function median(values: readonly number[]): number {
  return percentile(values, 0.5);
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

export function rounded(value: number): string {
  return Number.isFinite(value)
    ? value.toLocaleString("en-US", {
        maximumSignificantDigits: 3,
        maximumFractionDigits: 2,
        roundingPriority: "lessPrecision",
      })
    : "";
}

/** The median and interquartile range of the ratios between measurements of the same round. */
export function ratio(values: readonly number[], bases: readonly number[]): string {
  const ratios = values.map((value, round) => value / (bases[round] ?? NaN));
  if (!Number.isFinite(median(ratios))) return "";
  const range =
    ratios.length > 1 ? ` (${percentile(ratios, 0.25).toFixed(2)}–${percentile(ratios, 0.75).toFixed(2)})` : "";
  return median(ratios).toFixed(2) + range;
}

export function machine(): Record<string, string> {
  const hardware = `${cpus().length} × ${cpus()[0]?.model ?? "unknown"}, ${Math.round(totalmem() / 2 ** 30)} GiB`;
  return { Machine: `${hardware}, ${process.platform} ${process.arch}, Node ${process.version}` };
}

/** Returns a function that describes the share of CPU time that the hypervisor has withheld since. That share distorts latencies. */
export function startRun(): () => string {
  const before = cpuTicks();
  return () => {
    const ticks = cpuTicks().map((count, column) => count - (before[column] ?? 0));
    return ticks.length === 0 ? "" : `CPU steal is ${rounded((100 * (ticks[7] ?? 0)) / (mean(ticks) * 8))}%.`;
  };
}

/** The first eight columns of /proc/stat, from user to steal. Empty outside Linux. */
function cpuTicks(): number[] {
  return existsSync("/proc/stat") ? readFileSync("/proc/stat", "utf8").split(/\s+/).slice(1, 9).map(Number) : [];
}
