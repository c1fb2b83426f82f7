/** Which schedule a run records while replicas with two schedules are alive, as during a deploy. */
import { describeSchedule, type Occurrence } from "../calendar/schedule.ts";
import { EXACT, knownTicks, ticksBetween } from "../checks/lost-work.ts";
import type { JobHistory } from "../records/job-history.ts";
import type { SchedulerRules } from "./job-attempt.ts";

export type RecordedSchedule = Pick<JobHistory, "schedule" | "scheduledMs">;

/**
 * Either schedule can be the one that remains. That of a newer replica is kept if this tick is the next one that it expects,
 * or if its next tick is the later one, so that an older replica that remains runs again before that tick can look missed.
 * Undefined if the schedules agree.
 */
export async function scheduleToRecord(
  { schedule, period: { startMs, endMs } }: Occurrence,
  scheduler: SchedulerRules | undefined,
  history: JobHistory | undefined,
): Promise<RecordedSchedule | undefined> {
  if (scheduler === undefined || history === undefined || startMs === null || endMs === null) return undefined;
  if (describeSchedule(schedule) === describeSchedule(history.schedule)) return undefined;
  const { scheduledMs = 0 } = history;
  const newerTicks = scheduledMs > scheduler.watchedFromMs ? await knownTicks(history.schedule) : undefined;
  const fromMs = Math.max(scheduledMs, startMs + 1);
  if (newerTicks !== undefined) {
    const owed = ticksBetween(newerTicks, Math.max(scheduledMs, (history.latest?.startMs ?? 0) + 1), startMs + 1);
    const isKept = owed?.first.startMs === startMs || newerTicks(fromMs - 1, EXACT).endMs > endMs;
    if (isKept) return { schedule: history.schedule, scheduledMs: fromMs };
  }
  // Dated from this replica's start, so that it does not look newer than it is.
  return { schedule, scheduledMs: Math.min(scheduler.watchedFromMs, startMs) };
}
