/** Opt-in retries for tests that need the machine to keep up with real time. A failed assertion is never retried. */

const MAX_RETRIES = 3;

/** Prefix of the diagnostic that reports a retry. The test runner counts these. */
export const RETRY_PREFIX = "retry: ";

/** The machine was too slow to set up the situation under test, so the attempt proves nothing either way. */
export class TimingError extends Error {
  override readonly name = "TimingError";
}

/** States a precondition about timing, such as "the lease has not expired yet". Throws `TimingError` if it is false. */
export function assumeTiming(condition: boolean, assumption: string): asserts condition {
  if (!condition) throw new TimingError(`Timing assumption not met: ${assumption}`);
}

/** Calls `attempt` with a time scale of 1, and after each `TimingError` again with twice the scale. Any other error is final. */
export async function retryOnTimingError(
  reason: string,
  report: (message: string) => void,
  attempt: (scale: number) => Promise<void> | void,
): Promise<void> {
  if (reason.trim() === "") throw new TypeError("A timing-sensitive test must state its reason.");
  for (let retries = 0; ; retries++) {
    try {
      return await attempt(2 ** retries);
    } catch (error) {
      if (!(error instanceof TimingError) || retries === MAX_RETRIES) throw error;
      report(`${RETRY_PREFIX}${reason} (${error.message})`);
    }
  }
}
