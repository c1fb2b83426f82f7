/** Scales a run. main.ts sets the variables, so that they reach every process of the benchmark. */

/** Whether this run only checks that the benchmark works. Its figures mean nothing. */
export const IS_SMOKE: boolean = process.env["HOLDFAST_BENCH_SMOKE"] === "1";
const EFFORT = Number(process.env["HOLDFAST_BENCH_EFFORT"] ?? 1);

export function rounds(count: number): number {
  return IS_SMOKE ? 1 : Math.max(1, Math.round(count * EFFORT));
}

export function warmUpMs(ms: number): number {
  return IS_SMOKE ? 1 : Math.round(ms * EFFORT);
}

/** A duration or a load that is part of the method, which only a smoke test reduces. */
export function size(full: number): number {
  return IS_SMOKE ? Math.ceil(full / 20) : full;
}
