/** The loop that repeats an operation during an outage. Each caller supplies the policy. */
import type { Backoff } from "../../runtime/backoff.ts";

/** Its backoff has state, so a policy serves one call of `retry`. */
export interface RetryPolicy {
  readonly backoff: Backoff;
  /** Whether to make another attempt after `error`. `failures` includes that error. */
  readonly allows: (error: unknown, failures: number) => boolean;
  /** Waits between two attempts. Its rejection ends the retries. */
  readonly pause: (ms: number) => Promise<void>;
}

/** Calls `attempt` until it resolves. Rejects with the first error that `policy` does not allow. */
export async function retry<T>(policy: RetryPolicy, attempt: () => Promise<T>): Promise<T> {
  try {
    return await attempt();
  } catch (error) {
    return await retryAfter(error, policy, attempt);
  }
}

/** Like `retry`, after a first attempt has failed with `firstError`. A call that succeeds then needs no policy. */
export async function retryAfter<T>(firstError: unknown, policy: RetryPolicy, attempt: () => Promise<T>): Promise<T> {
  let lastError = firstError;
  for (let failures = 1; policy.allows(lastError, failures); failures++) {
    await policy.pause(policy.backoff.next());
    try {
      return await attempt();
    } catch (error) {
      lastError = error;
    }
  }
  throw lastError;
}
