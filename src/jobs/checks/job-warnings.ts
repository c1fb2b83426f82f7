/** Detects and words the conditions under which a job would otherwise miss or repeat work silently. */
import { printable } from "../../runtime/errors.ts";
import type { JobFailed, JobRunning, JobWarning } from "../job.ts";
import { messageOf } from "../records/job-error.ts";
import { isBackfill } from "../records/job-history.ts";
import type { JobState } from "../records/job-records.ts";
import { type JobPeriod, MAX_EARLY_MS } from "../calendar/period.ts";
import { describeSchedule, type Occurrence, occurrenceAt } from "../calendar/schedule.ts";
import { HOUR_MS, isoTime } from "../calendar/time-zone.ts";

/** The messages apply to the library and the CLI. */
export const USE_CRON = "Pass the scheduler's expression as cron (--cron)";
export const DECLARE_DELAY = "If the scheduler can start or retry this late, set maxDelayMs (--max-delay).";

export const JOB_WARNINGS = {
  schedule: "HOLDFAST_JOB_SCHEDULE",
  clock: "HOLDFAST_JOB_CLOCK",
  skipped: "HOLDFAST_JOB_SKIPPED",
  failed: "HOLDFAST_JOB_FAILED",
  lockLost: "HOLDFAST_JOB_LOCK_LOST",
  notRecorded: "HOLDFAST_JOB_NOT_RECORDED",
  restored: "HOLDFAST_JOB_RESTORED",
} as const;

export function warning(kind: keyof typeof JOB_WARNINGS, name: string, text: string): JobWarning {
  return { code: JOB_WARNINGS[kind], message: printable(`job ${JSON.stringify(name)}: ${text}`) };
}

export function describePeriod({ key, startMs }: JobPeriod): string {
  return `${startMs === null ? "run key" : "period"} ${key}`;
}

/** How the run that has claimed the period ended. */
export function describeFailure({ period, outcome, by, sinceMs }: JobFailed): string {
  const ending = outcome === "failed" ? "ran and failed" : "was started, but recorded no success";
  return `${describePeriod(period)} ${ending} (${by.label} at ${isoTime(sinceMs)})`;
}

export function failedBefore(name: string, result: JobFailed): JobWarning {
  return warning("failed", name, `${describeFailure(result)}. It does not run again until it is cleared.`);
}

export function skipped(name: string, { period, by, sinceMs }: JobRunning): JobWarning {
  const cause = `another run is still in progress (${by.label} since ${isoTime(sinceMs)})`;
  return warning("skipped", name, `${describePeriod(period)} is skipped: ${cause}`);
}

export function failed(name: string, what: string, error: unknown): JobWarning {
  return warning("failed", name, `${what} failed: ${messageOf(error)}`);
}

export function lockVanished(name: string): JobWarning {
  const advice = "Check for an eviction, or a flush, restart or failover of the store.";
  return warning(
    "lockLost",
    name,
    `its lock was lost during the run, so another run may have overlapped it. ${advice}`,
  );
}

export function notRecorded(name: string, what: string, error: unknown): JobWarning {
  const reason = messageOf(error);
  return warning("notRecorded", name, `${what} was not recorded, so its reported status may be wrong: ${reason}`);
}

export function uncheckedBackfill(name: string, { period }: Occurrence): JobWarning {
  return warning("schedule", name, `period ${period.key} is too old to tell whether it has run before; running it now`);
}

export function aheadOfTime(name: string, { period }: Occurrence, nowMs: number): JobWarning | undefined {
  if (Number(period.startMs) <= nowMs + MAX_EARLY_MS) return undefined;
  return warning(
    "schedule",
    name,
    `period ${period.key} has not begun. It runs now, so its scheduled run will be skipped.`,
  );
}

export function excessiveDelay(name: string, { schedule, lengthMs }: Occurrence): JobWarning | undefined {
  if (schedule.runKey !== undefined || (schedule.maxDelayMs ?? 0) <= lengthMs) return undefined;
  const consequence = "An attempt that late belongs to the next period, so a run is dropped.";
  return warning("schedule", name, `maxDelayMs (--max-delay) is longer than the period. ${consequence}`);
}

/** Schedules that differ only in spelling select the same period, and agree. */
export async function disagreement(name: string, own: Occurrence, state: JobState): Promise<JobWarning | undefined> {
  const { schedule, history } = state;
  const { startMs, endMs } = own.period;
  if (schedule === null || schedule.runKey !== undefined || endMs === null) return undefined;
  if (history !== null && isBackfill(history.value, endMs, history.value.run?.startMs ?? own.atMs)) return undefined;
  const [stored, given] = [describeSchedule(schedule), describeSchedule(own.schedule)];
  if (stored === given) return undefined;
  // This host may not know the other's time zone.
  const other = await occurrenceAt(schedule, own.atMs).catch(() => undefined);
  if (other?.id === own.id && other.period.startMs === startMs && other.period.endMs === endMs) return undefined;
  const isWindow = own.schedule.cron === undefined && !own.schedule.isInterval;
  const advice = isWindow ? `${USE_CRON} on every host` : "Use one schedule and time zone on every host";
  return warning(
    "schedule",
    name,
    `this host uses ${given}, but the job is recorded with ${stored}. Hosts that disagree drop or repeat runs. ${advice}.`,
  );
}

/**
 * Hosts that fire for the same window arrive close together. A much later attempt is probably another tick, which is
 * dropped.
 */
export function claimedEarlier(
  name: string,
  own: Occurrence,
  claimedAtMs: number,
  nowMs: number,
): JobWarning | undefined {
  const { schedule, period, lengthMs } = own;
  const sinceMs = Math.min(own.atMs, nowMs) - claimedAtMs;
  const toleranceMs = Math.max(sameTickMs(lengthMs), 5_000) + (schedule.maxDelayMs ?? 0);
  if (schedule.cron !== undefined || sinceMs < toleranceMs) return undefined;
  const text = `period ${period.key} was claimed at ${isoTime(claimedAtMs)}, long before this attempt, which does not run.`;
  return warning(
    "schedule",
    name,
    `${text} ${DECLARE_DELAY} If this is another tick of the scheduler, it is dropped. ${USE_CRON}.`,
  );
}

/** Cron restarts a step every hour, so the ticks of an uneven step such as 59 minutes can be one minute apart. */
function sameTickMs(lengthMs: number): number {
  const isUneven = lengthMs < HOUR_MS && HOUR_MS % lengthMs !== 0;
  return Math.min(lengthMs / 2, isUneven ? 45_000 : 600_000);
}
