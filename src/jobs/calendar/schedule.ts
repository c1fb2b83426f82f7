/** Validates the schedule of a job, and selects one of its periods. */
import { ConfigError } from "../../runtime/errors.ts";
import { checkExpression, expressionOf, loadTicks, type Ticks, type TickSchedule } from "./cron.ts";
import { refuseAmbiguity } from "./cron-dialects.ts";
import { windowTicks } from "./interval.ts";
import { checkWindow, type JobPeriod, maxLengthMs, windowAt, type WindowSchedule } from "./period.ts";
import { checkTimeZone, DAY_MS, hostZone, refuseAbbreviation, shown } from "./time-zone.ts";

export type Schedule = (WindowSchedule | TickSchedule) & { readonly maxDelayMs?: number };

/** The key of an option by which `scheduleJob` marks the `period` that it derives from `every`. */
export const IS_INTERVAL: unique symbol = Symbol("is interval");

const MAX_DECLARED_DELAY_MS = 31 * DAY_MS;

/** One period of a schedule. */
export interface Occurrence {
  readonly schedule: Schedule;
  readonly period: JobPeriod;
  /** The time that selected the period. */
  readonly atMs: number;
  /**
   * Identifies the run in the store. A tick is identified by its instant alone, so that its record outlasts a new
   * expression.
   */
  readonly id: string;
  /** The nominal length of a window, or the time until the next tick. */
  readonly lengthMs: number;
}

export interface ScheduleOptions {
  readonly period?: unknown;
  readonly cron?: unknown;
  readonly timeZone?: string | undefined;
  readonly runKey?: string | undefined;
  readonly maxDelayMs?: unknown;
  readonly [IS_INTERVAL]?: true;
}

/** Throws `ConfigError`. The fields of a cron expression are validated by `occurrenceAt`, which loads the parser. */
export function checkSchedule(options: ScheduleOptions, nowMs: number): Schedule {
  const { period, cron, timeZone, runKey, maxDelayMs } = options;
  if (cron !== undefined && (period !== undefined || runKey !== undefined)) {
    throw new ConfigError("cron cannot be combined with period or runKey. Remove one of them.");
  }
  const schedule = cron === undefined ? checkWindow(period, timeZone, runKey) : checkTicks(cron, timeZone, nowMs);
  if (timeZone !== undefined) checkTimeZone(timeZone);
  return {
    ...schedule,
    ...(options[IS_INTERVAL] && { isInterval: true }),
    ...(maxDelayMs !== undefined && { maxDelayMs: checkDelay(maxDelayMs) }),
  };
}

/**
 * Refuses to run a job at times that may not be the intended ones. A store can have such a schedule from an earlier
 * release, so calls that only report or clear a job do not check this. Throws `ConfigError`.
 */
export function checkUnambiguous(schedule: Schedule): void {
  if (schedule.timeZone !== undefined) refuseAbbreviation("the time zone", schedule.timeZone);
  if (schedule.cron !== undefined) refuseAmbiguity(expressionOf(schedule));
}

function checkDelay(ms: unknown): number {
  if (typeof ms === "number" && ms >= 0 && ms <= MAX_DECLARED_DELAY_MS) return ms;
  throw new ConfigError(`maxDelayMs (--max-delay) must be from 0 to 31 days, in milliseconds; received ${shown(ms)}`);
}

function checkTicks(cron: unknown, timeZone: string | undefined, nowMs: number): TickSchedule {
  const expression = checkExpression(cron);
  if (expression.timeZone !== undefined) checkTimeZone(expression.timeZone);
  const schedule = { ...expression, timeZone: expression.timeZone ?? timeZone ?? hostZone(nowMs) };
  if (timeZone === undefined || timeZone === schedule.timeZone) return schedule;
  throw new ConfigError(
    "the cron expression and timeZone (--time-zone) name different time zones. Remove one of them.",
  );
}

/** Rejects with `ConfigError`. */
export async function occurrenceAt(schedule: Schedule, atMs: number): Promise<Occurrence> {
  if (schedule.cron === undefined) return windowOccurrence(schedule, atMs);
  const period = (await loadTicks(schedule))(atMs);
  return { schedule, period, atMs, id: idOf(schedule, period), lengthMs: period.endMs - period.startMs };
}

/** See `Occurrence.id`. */
export function idOf(schedule: Schedule, { key, startMs }: JobPeriod): string {
  if (schedule.cron !== undefined) return `cron@${new Date(Number(startMs)).toISOString().slice(0, 19)}Z`;
  return schedule.runKey === undefined ? `${schedule.length}@${key}` : `#${schedule.runKey}`;
}

/** The ticks of an expression, or the starts of the windows of a schedule without a run key. Rejects with `ConfigError`. */
export async function ticksOf(schedule: Schedule): Promise<Ticks> {
  return schedule.cron === undefined ? windowTicks(schedule) : await loadTicks(schedule);
}

export function windowOccurrence(schedule: WindowSchedule, atMs: number): Occurrence {
  const period = windowAt(schedule, atMs);
  return { schedule, period, atMs, id: idOf(schedule, period), lengthMs: maxLengthMs(schedule) };
}

/**
 * The time by which the run after the period that ends at `endMs` must have started. Another scheduler may fire anywhere
 * within a window, so that run is not late until its window ends. `graceMs` defaults to one period, from 5 seconds to 5
 * minutes.
 */
export function nextStartDueMs(schedule: Schedule, startMs: number, endMs: number, graceMs?: number): number {
  const dueMs = schedule.cron === undefined && !schedule.isInterval ? Number(windowAt(schedule, endMs).endMs) : endMs;
  return dueMs + (schedule.maxDelayMs ?? 0) + (graceMs ?? Math.min(Math.max(endMs - startMs, 5_000), 300_000));
}

/** The length of a window as the `period` option writes it, such as "90m". */
export function lengthText({ length }: WindowSchedule): string {
  if (length === "month") return "1mo";
  const units = Object.entries({ w: 7 * DAY_MS, d: DAY_MS, h: 3_600_000, m: 60_000, s: 1_000 });
  const [unit, unitMs] = units.find(([, ms]) => length % ms === 0) ?? ["ms", 1];
  return `${length / unitMs}${unit}`;
}

export function describeSchedule(schedule: Schedule): string {
  const { timeZone = "UTC" } = schedule;
  if (schedule.cron !== undefined) return `cron "${expressionOf(schedule)}" in ${timeZone}`;
  return `${schedule.isInterval ? "every" : "once per"} ${lengthText(schedule)} in ${timeZone}`;
}
