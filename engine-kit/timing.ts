/**
 * Opt-in retries for tests that need the machine to keep up with real time. A retry requires a measured stall of the
 * machine or the server. Without one, the code under test was late. A failed assertion is never retried.
 */
import { StallWatch } from "./stalls.ts";
import { failAsTimeout } from "./timeout-failure.ts";

/** Longer leases would hide a constant delay, so the first retry keeps them. */
const SCALES = [1, 1, 2, 4];
const DEFAULT_MIN_STALL_MS = 100;

/** Prefix of the diagnostic that reports a retry. The test runner counts these. */
export const RETRY_PREFIX = "retry: ";

/** Something happened too late to set up the situation under test. */
export class TimingError extends Error {
  override readonly name = "TimingError";
  readonly minStallMs: number;

  constructor(assumption: string, minStallMs: number) {
    super(`Timing assumption not met: ${assumption}`);
    this.minStallMs = minStallMs;
  }
}

/**
 * States a precondition about timing, such as "the lease has not expired yet". Throws `TimingError` if it is false.
 * `minStallMs` is the shortest stall that could explain that. Pass 0 only if the condition itself measures a stall.
 */
export function assumeTiming(
  condition: boolean,
  assumption: string,
  minStallMs: number = DEFAULT_MIN_STALL_MS,
): asserts condition {
  if (!condition) throw new TimingError(assumption, minStallMs);
}

/** Calls `attempt` with a time scale of 1, and again after each `TimingError` that a stall in that attempt explains. */
export async function retryOnTimingError(
  reason: string,
  report: (message: string) => void,
  attempt: (scale: number, stalls: StallWatch) => Promise<void> | void,
): Promise<void> {
  if (reason.trim() === "") throw new TypeError("A timing-sensitive test must state its reason.");
  for (const [index, scale] of SCALES.entries()) {
    const stalls = new StallWatch();
    try {
      return await attempt(scale, stalls);
    } catch (error) {
      if (!(error instanceof TimingError)) throw error;
      const { machineMs, serverMs } = stalls.evidence;
      const server = serverMs === undefined ? "not probed" : `${Math.round(serverMs)} ms`;
      const finding = `${error.message}. Longest stalls: machine ${Math.round(machineMs)} ms, server ${server}`;
      const isExplained = Math.max(machineMs, serverMs ?? 0) >= error.minStallMs;
      if (!isExplained) failAsTimeout(`${finding}. A retry requires a stall of ${Math.round(error.minStallMs)} ms.`);
      if (index === SCALES.length - 1) failAsTimeout(`${finding}. All ${SCALES.length} attempts stalled.`);
      report(`${RETRY_PREFIX}${reason} (${finding})`);
    } finally {
      stalls.end();
    }
  }
}
