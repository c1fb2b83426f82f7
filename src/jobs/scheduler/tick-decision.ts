/** Decides what a replica does next about a tick. `TickRun` supplies the facts and does the waiting. */
import type { JobStatus } from "../job.ts";

/** What a replica knows after it has polled the job. */
export interface TickFacts {
  /** "running" means this tick; "blocked" means that the run of another period holds the job's lock. */
  readonly state: "due" | "running" | "blocked" | "done";
  /** The tick is claimed, but no run has recorded how it ended. */
  readonly isOutcomeUnknown: boolean;
  /** The next tick has come. */
  readonly hasEnded: boolean;
  /** A run of the tick has started on this replica, or has ended on another. That replica reports its failure. */
  readonly hasRun: boolean;
  /** With `retryFailed`, a run of the tick has started. */
  readonly isRetry: boolean;
  /** Known only where an attempt would not find the pause, or would be repeated. */
  readonly isPaused: boolean;
  /** An attempt of this replica rejected before its callback started, and may have claimed the tick. */
  readonly hasFailedStart: boolean;
  /** `oncePer` has already reported that another replica holds the lock for this tick. */
  readonly wasTaken: boolean;
  /** `waitMs` has not passed, or the tick is being retried. */
  readonly mayWait: boolean;
  /** The run in progress has claimed the tick. Known only without `retryFailed`. */
  readonly isClaimed: boolean;
  /** What remains of the pause that `retryDelayMs` sets. */
  readonly retryInMs: number;
}

/**
 * - `attempt`: call `oncePer`. Also for a tick that cannot run here, so that every replica has its warnings and
 *   telemetry.
 * - `poll`: the holder of the lock may yet leave the tick to this replica.
 * - `await-retry`: a run has failed, and the next one is not due.
 * - `end`: the tick has run, or another replica answers for it.
 * - `report-failed-start`: this replica's own claim or lock may have kept the tick from running.
 * - `report-skipped`: the period has ended without a run.
 */
export type TickDecision = "attempt" | "poll" | "await-retry" | "end" | "report-failed-start" | "report-skipped";

export function decide(facts: TickFacts): TickDecision {
  const { state, hasEnded, hasFailedStart } = facts;
  if (state === "done") {
    if (hasFailedStart && facts.isOutcomeUnknown) return "report-failed-start";
    return hasEnded ? "end" : "attempt";
  }
  if (hasEnded) {
    // A start without an end is no missed tick. The next run reports it as a dead run.
    if (facts.hasRun || facts.isRetry || facts.isPaused) return "end";
    if (state !== "running") return "report-skipped";
    return hasFailedStart ? "report-failed-start" : "end";
  }
  // The retries continue after the pause.
  if (facts.isPaused) return facts.isRetry ? "poll" : "attempt";
  if (state === "blocked") return facts.mayWait ? "poll" : "attempt";
  if (state === "due") return facts.retryInMs > 0 ? "await-retry" : "attempt";
  if (!facts.wasTaken) return "attempt";
  // Further polls would repeat the run if the store lost the claim, as in a flush. After a failed start, the claim may
  // be this replica's own, which it must report.
  return facts.isClaimed && !hasFailedStart ? "end" : "poll";
}

export function stateOf(status: JobStatus | null): TickFacts["state"] {
  if (status?.status === "running" && status.skipped) return "blocked";
  return status?.status ?? "due";
}
