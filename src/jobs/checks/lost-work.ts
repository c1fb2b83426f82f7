/** Finds in a job's history the work that no process may have reported: missed ticks, and a run that died. */
import { LockLostError } from "../../runtime/errors.ts";
import type { Tick, Ticks } from "../calendar/cron.ts";
import type { JobWarning } from "../job.ts";
import type { JobHistory } from "../records/job-history.ts";
import type { JobRecords } from "../records/job-records.ts";
import { warning } from "./job-warnings.ts";
import type { JobPeriod } from "../calendar/period.ts";
import { ticksOf } from "../calendar/schedule.ts";
import { isoTime } from "../calendar/time-zone.ts";

export const EXACT = { isExact: true } as const;

/** Consecutive ticks of the recorded schedule. */
export interface MissedTicks {
  readonly ticks: Ticks;
  readonly first: Tick;
  readonly last: Tick;
}

export interface DeadRun {
  readonly token: string;
  readonly period: JobPeriod;
  readonly error: LockLostError;
}

/** The ticks before `untilMs` that have neither started nor been reported, and that no pause excuses. */
export async function findMissedTicks(
  records: JobRecords,
  { schedule, scheduledMs, reportedMs = 0, latest }: JobHistory,
  untilMs: number,
): Promise<MissedTicks | undefined> {
  // Another scheduler can fire at any time within a window.
  const hasTicks = schedule.cron !== undefined || schedule.isInterval;
  if (!hasTicks || (latest === null && scheduledMs === undefined)) return undefined;
  const isLatestOwn = latest !== null && latest.startMs >= (scheduledMs ?? 0);
  const fromMs = Math.max(isLatestOwn ? latest.endMs : Number(scheduledMs), reportedMs);
  if (fromMs >= untilMs) return undefined;
  // This host may not know the recorded time zone.
  const ticks = await ticksOf(schedule).catch(() => undefined);
  if (ticks === undefined || ticksBetween(ticks, fromMs, untilMs) === undefined) return undefined;
  return ticksBetween(ticks, Math.max(fromMs, await records.readExcusedMs()), untilMs);
}

/** `untilMs` is exclusive. */
export function ticksBetween(ticks: Ticks, fromMs: number, untilMs: number): MissedTicks | undefined {
  if (fromMs >= untilMs) return undefined;
  const last = ticks(untilMs - 1, EXACT);
  if (last.startMs < fromMs) return undefined;
  return { ticks, first: ticks(ticks(fromMs - 1, EXACT).endMs, EXACT), last };
}

/** `reason` tells why the last of them is not caught up. */
export function missedWarning(name: string, { first, last }: MissedTicks, reason?: string): JobWarning {
  const isOne = first.startMs === last.startMs;
  const missed = isOne ? `period ${first.key} was missed` : `the ticks from ${first.key} to ${last.key} were missed`;
  if (reason === undefined) return warning("skipped", name, missed);
  return warning("skipped", name, `${missed}. ${isOne ? "It" : "The last"} is not caught up, because ${reason}.`);
}

/** The last run, if it has recorded no end. It is dead if the caller holds the job's lock. */
export function findDeadRun(name: string, { run, latest }: JobHistory): DeadRun | undefined {
  if (run === undefined || run.durationMs !== null || run.wasReported) return undefined;
  const { startMs = null, endMs = null } = latest?.id === run.id ? latest : {};
  const detail = `the run that ${run.by.label} began at ${isoTime(run.startMs)} recorded no end. Its process died or lost the lock.`;
  const error = new LockLostError(name, "expired", undefined, detail);
  return { token: run.token, period: { key: run.period, startMs, endMs }, error };
}
