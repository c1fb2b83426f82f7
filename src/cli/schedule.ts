/** The options and messages of scheduled jobs, shared by `run`, `show` and `clear`. */
import type { JobSchedule, JobStatus } from "../core/jobs/job.ts";
import { checkSchedule, type JobPeriod } from "../core/jobs/period.ts";
import { type Arguments, UsageError } from "./arguments.ts";
import { isoTime } from "./lock-table.ts";
import { redactArgument } from "./secrets.ts";

/** How long a run key is remembered without --once-per. */
const DEFAULT_KEY_PERIOD = "1d";

const OUTCOMES = {
  succeeded: "is already done",
  failed: "ran and failed",
  unknown: "was started, but its outcome is unknown",
};

/** Undefined without --once-per or --run-key. Throws `UsageError`. */
export function readSchedule(given: Arguments): JobSchedule | undefined {
  const runKey = given.text("run-key");
  const timeZone = given.text("time-zone");
  const period = given.text("once-per") ?? (runKey && DEFAULT_KEY_PERIOD);
  if (period === undefined) {
    const dependent = ["time-zone", "retry-failed"].find((option) => given.has(option));
    if (dependent === undefined) return undefined;
    throw new UsageError(`--${dependent} requires --once-per`, given.renamed("once", "once-per"));
  }
  // Rejects a bare number with the same suggestion as other options.
  if (/^\d+$/.test(period)) given.time("once-per");
  try {
    checkSchedule(period, timeZone, runKey);
  } catch (error) {
    const { message } = error as Error;
    const mayQuoteSecret = [period, timeZone ?? ""].some((value) => redactArgument(value) !== value);
    throw new UsageError(mayQuoteSecret ? message.replace(/; received.*/s, "") : message);
  }
  // The start of this process is closest to the scheduler's tick. Connecting may take until the next period.
  return { period, timeZone, runKey, at: Date.now() - process.uptime() * 1_000 };
}

export function describePeriod({ key, startMs }: JobPeriod): string {
  return `${startMs === null ? "run key" : "period"} ${key}`;
}

export function describeStatus(job: JobStatus): string {
  const period = describePeriod(job.period);
  if (job.status === "due") return `${period} has not run`;
  const since = isoTime(job.sinceMs);
  if (job.status === "done") return `${period} ${OUTCOMES[job.outcome ?? "succeeded"]} (${job.by.label} at ${since})`;
  if (job.skipped) return `${period} is skipped: another run is still in progress (${job.by.label} since ${since})`;
  return `${period} is running elsewhere (${job.by.label} since ${since})`;
}

export function statusToJson(name: string, job: JobStatus): Record<string, unknown> {
  const { key, startMs, endMs } = job.period;
  const iso = (ms: number | null): string | null => (ms === null ? null : new Date(ms).toISOString());
  return {
    name,
    state: job.status === "running" && job.skipped ? "skipped" : job.status,
    outcome: job.status === "done" ? job.outcome : null,
    period: key,
    periodStarts: iso(startMs),
    periodEnds: iso(endMs),
    ...(job.status === "due"
      ? { label: null, host: null, pid: null, since: null }
      : { ...job.by, since: iso(job.sinceMs) }),
  };
}
