/** What a client process reports about one round. Times are in milliseconds, on the clock of `exactNow`. */

export interface Sample {
  /** Cycles per second. */
  readonly rate: number;
  /** Per cycle. Absent for clients in other languages. */
  readonly cpuMicros?: number;
  /** Empty without a critical section. */
  readonly holds: [requested: number, granted: number, released: number][];
}

/** The callback runs from `granted` to `released`, and `name` is the number at the end of the lock's name. */
export type Call = [requested: number, granted: number, released: number, returned: number, name: number];

export interface ManyNamesSample {
  readonly calls: Call[];
  /** For all calls. */
  readonly cpuMicros: number;
  readonly longestGcMs: number;
}

/** The machine's monotonic clock, which all processes share, in milliseconds. */
export function exactNow(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
