/** Finds in a job's history the work that no process may have reported: missed ticks, and a run that died. */
import type { Client } from "../../core/contract/engine.ts";
import { labelled } from "../../core/locks/codec.ts";
import { LockLostError } from "../../runtime/errors.ts";
import type { Tick, Ticks } from "../calendar/cron.ts";
import type { JobWarning } from "../job.ts";
import type { JobHistory } from "../records/job-history.ts";
import type { JobRecords } from "../records/job-records.ts";
import { warning } from "./job-warnings.ts";
import type { JobPeriod } from "../calendar/period.ts";
import { pausedSpans } from "../records/pauses.ts";
import { describeMissed, earlierRunsWith } from "../records/recent-runs.ts";
import { type Schedule, ticksOf } from "../calendar/schedule.ts";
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

/** The ticks before `untilMs` that have neither started nor been recorded as missed. A pause separates two series. */
export async function findMissedTicks(
  records: JobRecords,
  { schedule, scheduledMs, reportedMs = 0, latest }: JobHistory,
  untilMs: number,
): Promise<MissedTicks[]> {
  if (latest === null && scheduledMs === undefined) return [];
  const isLatestOwn = latest !== null && latest.startMs >= (scheduledMs ?? 0);
  const fromMs = Math.max(isLatestOwn ? latest.endMs : Number(scheduledMs), reportedMs);
  return await unpausedTicks(records, schedule, fromMs, untilMs);
}

/** `untilMs` is exclusive. */
export async function unpausedTicks(
  records: JobRecords,
  schedule: Schedule,
  fromMs: number,
  untilMs: number,
): Promise<MissedTicks[]> {
  const ticks = fromMs < untilMs ? await knownTicks(schedule) : undefined;
  if (ticks === undefined || ticksBetween(ticks, fromMs, untilMs) === undefined) return [];
  const series: (MissedTicks | undefined)[] = [];
  let nextMs = fromMs;
  for (const [pausedMs, resumedMs] of pausedSpans(await records.readPauses())) {
    series.push(ticksBetween(ticks, nextMs, Math.min(pausedMs, untilMs)));
    nextMs = Math.max(nextMs, resumedMs);
  }
  return [...series, ticksBetween(ticks, nextMs, untilMs)].filter((each) => each !== undefined);
}

/** Undefined for the windows of another scheduler, which can fire at any time, and for a zone that this host lacks. */
export async function knownTicks(schedule: Schedule): Promise<Ticks | undefined> {
  return schedule.cron === undefined && !schedule.isInterval
    ? undefined
    : await ticksOf(schedule).catch(() => undefined);
}

/** Enters each series in the history. `client` holds the job's lock. */
export function withMissedTicks(history: JobHistory, missed: readonly MissedTicks[], client: Client): JobHistory {
  const { label, host, pid } = labelled(client);
  return missed.reduce((before, { ticks, first, last }) => {
    const keys = {
      previous: ticks(first.startMs - 1, EXACT).key,
      first: first.key,
      last: last.key,
      startMs: first.startMs,
    };
    return { ...before, earlier: earlierRunsWith(before, keys, { label, host, pid }), reportedMs: last.startMs + 1 };
  }, history);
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
  const missed = describeMissed(first.key, last.key);
  if (reason === undefined) return warning("skipped", name, missed);
  const advice = "To run it before the next tick, use 'holdfast trigger' or triggerJob.";
  return warning(
    "skipped",
    name,
    `${missed}. ${isOne ? "It" : "The last"} is not caught up, because ${reason}. ${advice}`,
  );
}

/** The last run, if it has recorded no end. It is dead if the caller holds the job's lock. */
export function findDeadRun(name: string, { run, latest }: JobHistory): DeadRun | undefined {
  if (run === undefined || run.durationMs !== null || run.wasReported) return undefined;
  const { startMs = null, endMs = null } = latest?.id === run.id ? latest : {};
  const detail = `the run that ${run.by.label} began at ${isoTime(run.startMs)} recorded no end. Its process died or lost the lock.`;
  const error = new LockLostError(name, "expired", undefined, detail);
  return { token: run.token, period: { key: run.period, startMs, endMs }, error };
}
