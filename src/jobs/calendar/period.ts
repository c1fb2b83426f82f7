/** Maps an instant to a fixed window or a run key. Every host computes the same period from the same clock reading. */
import { durationMs } from "../../config/duration.ts";
import { ConfigError } from "../../runtime/errors.ts";
import { DAY_MS, firstInstant, HOUR_MS, localClock, shown } from "./time-zone.ts";

/** One period of a scheduled job. */
export interface JobPeriod {
  /**
   * The run key if one was given; otherwise the start of the period in the job's time zone, such as
   * `2026-03-29T00:00:00`. The tick of a cron schedule includes its UTC offset: `2026-03-29T03:00:00+02:00`.
   */
  readonly key: string;
  /** Milliseconds since the Unix epoch, inclusive. Null with a run key. */
  readonly startMs: number | null;
  /** Milliseconds since the Unix epoch, exclusive. Null with a run key. */
  readonly endMs: number | null;
}

export interface WindowSchedule {
  readonly cron?: undefined;
  /** Milliseconds, or a calendar month. */
  readonly length: number | "month";
  readonly timeZone?: string | undefined;
  readonly runKey?: string | undefined;
  /** Present if `scheduleJob` starts a run at the beginning of each window. */
  readonly isInterval?: true;
}

const MIN_PERIOD_MS = 100;
const MAX_PERIOD_MS = 31 * DAY_MS;
/** The key is stored in a label, which has at most 100 characters. */
const MAX_RUN_KEY_LENGTH = 80;
/** Not a whole second, so that the effective boundary is not an instant at which schedulers fire. */
export const MAX_EARLY_MS = 2_500;
/** A host that is up to 90 seconds late or off is ordinary. The rest allows for the start of its process. */
export const ORDINARY_DELAY_MS = 100_000;
/** 1970-01-05. Weeks start on Monday. */
const FIRST_MONDAY_MS = 4 * DAY_MS;

/** Throws `ConfigError`. The caller validates the name of the time zone. */
export function checkWindow(period: unknown, timeZone?: string, runKey?: string): WindowSchedule {
  const length = readLength(period, "the period");
  if (runKey !== undefined) {
    if (typeof runKey !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(runKey) || runKey.length > MAX_RUN_KEY_LENGTH) {
      throw new ConfigError(`the run key must be a string of 1 to ${MAX_RUN_KEY_LENGTH} printable characters`);
    }
    if (timeZone !== undefined) throw new ConfigError("a time zone has no effect with a run key. Remove one of them.");
  }
  if (timeZone === undefined) return { length, runKey };
  // A shorter period would occur twice in the hour that repeats when daylight saving time ends.
  if (maxLengthMs({ length }) < 2 * HOUR_MS) {
    throw new ConfigError(
      "a time zone requires a period of at least 2h. Remove it: shorter periods are aligned to UTC.",
    );
  }
  return { length, timeZone };
}

/** Throws `ConfigError`, which calls the value `subject`. */
export function readLength(period: unknown, subject: string): WindowSchedule["length"] {
  if (typeof period === "string" && /^(1 ?)?(mo|month)$/i.test(period)) return "month";
  const ms = typeof period === "string" ? durationMs(period) : period;
  if (typeof ms === "number" && Number.isInteger(ms) && ms >= MIN_PERIOD_MS && ms <= MAX_PERIOD_MS) return ms;
  throw new ConfigError(
    `${subject} must be between 100ms and 31d, such as 1m, 1d, 1w or 1mo; received ${shown(period)}`,
  );
}

/** How early a timer may fire for a tick that comes `intervalMs` after the previous one. */
export function earlyToleranceMs(intervalMs: number): number {
  return Math.min(intervalMs / 10, MAX_EARLY_MS);
}

export function maxLengthMs({ length }: WindowSchedule): number {
  return length === "month" ? MAX_PERIOD_MS : length;
}

/** The period that a call at `nowMs` belongs to. A call just before a boundary is an early timer of the next period. */
export function windowAt(schedule: WindowSchedule, nowMs: number): JobPeriod {
  if (schedule.runKey !== undefined) return { key: schedule.runKey, startMs: null, endMs: null };
  return windowOfLocalTime(schedule, nowMs + earlyToleranceMs(maxLengthMs(schedule)));
}

/** The window that contains the local time of an instant. */
export function windowOfLocalTime(
  schedule: WindowSchedule,
  atMs: number,
): JobPeriod & { startMs: number; endMs: number } {
  const toLocal = localClock(schedule.timeZone);
  const [start, end] = localBounds(schedule.length, toLocal(Math.floor(atMs)));
  return {
    key: new Date(start).toISOString().replace(/(\.000)?Z$/, ""),
    startMs: firstInstant(toLocal, start),
    endMs: firstInstant(toLocal, end),
  };
}

function localBounds(length: WindowSchedule["length"], localMs: number): [start: number, end: number] {
  if (length === "month") {
    const date = new Date(localMs);
    const [year, month] = [date.getUTCFullYear(), date.getUTCMonth()];
    return [Date.UTC(year, month), Date.UTC(year, month + 1)];
  }
  const originMs = length % (7 * DAY_MS) === 0 ? FIRST_MONDAY_MS : 0;
  const start = originMs + Math.floor((localMs - originMs) / length) * length;
  return [start, start + length];
}
