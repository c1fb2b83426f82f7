/** Retries one step of a run that holds the job's lock, because giving up would drop the period or run it again. */
import { Backoff } from "../../runtime/backoff.ts";
import { sleep } from "../../runtime/clock.ts";
import { ClientClosedError, warnOfClosedClient } from "../../runtime/closed-client.ts";
import { isBackpressure, isRetryable } from "../../runtime/temporary-condition.ts";
import type { CallProgress } from "../../core/outage/call-progress.ts";
import { retry } from "../../core/outage/retry.ts";
import { maxPauseMs } from "../../core/contract/wait-policy.ts";
import type { ManagedEngine } from "../../core/locks/managed-engine.ts";

const MIN_ATTEMPTS = 12;

export interface StepLimits {
  readonly engine: ManagedEngine;
  /** Ends the retries, but still allows a first attempt. */
  readonly lockSignal: AbortSignal;
  /** Whether the caller is still willing to wait for a store that lacks capacity. */
  readonly mayWait: () => boolean;
  /** How long to retry, if that is longer than `MIN_ATTEMPTS` take. */
  readonly minMs: number;
  /** Present before the callback starts. Once its signal has aborted, the lock is released and nothing may be sent. */
  readonly storeWait?: {
    readonly ms: number;
    readonly signal: AbortSignal;
    readonly progress: CallProgress;
  };
}

export async function retryStep<T>(limits: StepLimits, operation: () => Promise<T>): Promise<T> {
  const { engine, lockSignal, mayWait, minMs, storeWait } = limits;
  const { clock } = engine;
  const untilMs = clock.monotonicMs() + minMs;
  const allows = (error: unknown, failures: number): boolean => {
    if (storeWait?.signal.aborted) return false;
    if (error instanceof ClientClosedError) {
      warnOfClosedClient(error, "a job cannot be recorded and may run again");
      // Otherwise the application may be about to reconnect its client.
      if (engine.isShuttingDown) return false;
    }
    const isExhausted = failures >= MIN_ATTEMPTS && clock.monotonicMs() >= untilMs;
    if (isBackpressure(error) && mayWait()) engine.warnOfRetry(error);
    else if (!isRetryable(error) || isExhausted) return false;
    storeWait?.progress.failed(error);
    return true;
  };
  const backoff = new Backoff(clock, 50, maxPauseMs(2_000, storeWait?.ms));
  const result = await retry({ backoff, allows, pause: (ms) => sleep(clock, ms, lockSignal) }, () => {
    storeWait?.signal.throwIfAborted();
    return operation();
  });
  storeWait?.progress.responded();
  return result;
}
