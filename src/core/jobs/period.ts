/** Maps an instant to the period of a schedule. Every host computes the same period from the same clock reading. */
import { durationMs } from "../../config/duration.ts";
import { ConfigError } from "../../runtime/errors.ts";

/** One period of a scheduled job. */
export interface JobPeriod {
  /** The run key if one was given; otherwise the start of the period in the job's time zone, such as `2026-03-29T00:00:00`. */
  readonly key: string;
  /** Milliseconds since the Unix epoch, inclusive. Null with a run key. */
  readonly startMs: number | null;
  /** Milliseconds since the Unix epoch, exclusive. Null with a run key. */
  readonly endMs: number | null;
}

export interface Schedule {
  /** Milliseconds, or a calendar month. */
  readonly length: number | "month";
  readonly timeZone?: string | undefined;
  readonly runKey?: string | undefined;
}

const HOUR_MS = 3_600_000;
export const DAY_MS: number = 24 * HOUR_MS;
const MIN_PERIOD_MS = 100;
const MAX_PERIOD_MS = 31 * DAY_MS;
/** The key is stored in a label, which has at most 100 characters. */
const MAX_RUN_KEY_LENGTH = 80;
/** Not a whole second, so that the effective boundary is not an instant at which schedulers fire. */
const MAX_EARLY_MS = 2_500;
/** 1970-01-05. Weeks start on Monday. */
const FIRST_MONDAY_MS = 4 * DAY_MS;

/** Throws `ConfigError`. */
export function checkSchedule(period: unknown, timeZone?: string, runKey?: string): Schedule {
  const length = readLength(period);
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
  try {
    localClock(timeZone);
  } catch {
    throw new ConfigError(`the time zone must be an IANA name such as Europe/Berlin; received ${shown(timeZone)}`);
  }
  return { length, timeZone };
}

function readLength(period: unknown): Schedule["length"] {
  if (typeof period === "string" && /^(1 ?)?(mo|month)$/i.test(period)) return "month";
  const ms = typeof period === "string" ? durationMs(period) : period;
  if (typeof ms === "number" && Number.isInteger(ms) && ms >= MIN_PERIOD_MS && ms <= MAX_PERIOD_MS) return ms;
  throw new ConfigError(
    `the period must be between 100ms and 31d, such as 1m, 1d, 1w or 1mo; received ${shown(period)}`,
  );
}

function shown(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.slice(0, 40));
  return typeof value === "number" ? String(value) : typeof value;
}

export function maxLengthMs({ length }: Schedule): number {
  return length === "month" ? MAX_PERIOD_MS : length;
}

/** The period that a call at `nowMs` belongs to. A call just before a boundary is an early timer of the next period. */
export function periodAt(schedule: Schedule, nowMs: number): JobPeriod {
  if (schedule.runKey !== undefined) return { key: schedule.runKey, startMs: null, endMs: null };
  const toLocal = localClock(schedule.timeZone);
  const localMs = toLocal(Math.floor(nowMs + Math.min(maxLengthMs(schedule) / 10, MAX_EARLY_MS)));
  const [start, end] = localBounds(schedule.length, localMs);
  return {
    key: new Date(start).toISOString().replace(/(\.000)?Z$/, ""),
    startMs: firstInstant(toLocal, start),
    endMs: firstInstant(toLocal, end),
  };
}

function localBounds(length: Schedule["length"], localMs: number): [start: number, end: number] {
  if (length === "month") {
    const date = new Date(localMs);
    const [year, month] = [date.getUTCFullYear(), date.getUTCMonth()];
    return [Date.UTC(year, month), Date.UTC(year, month + 1)];
  }
  const originMs = length % (7 * DAY_MS) === 0 ? FIRST_MONDAY_MS : 0;
  const start = originMs + Math.floor((localMs - originMs) / length) * length;
  return [start, start + length];
}

/** The first instant at which the local clock reads `localMs` or later. That reading may be skipped or repeated. */
function firstInstant(toLocal: (ms: number) => number, localMs: number): number {
  const candidates = [localMs - DAY_MS, localMs + DAY_MS].map((nearMs) => localMs - (toLocal(nearMs) - nearMs));
  return Math.min(...candidates.filter((ms) => toLocal(ms) >= localMs));
}

/** Returns a function that adds the zone's UTC offset to an instant. */
function localClock(timeZone: string | undefined): (ms: number) => number {
  if (timeZone === undefined) return (ms) => ms;
  const format = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  return (ms) => {
    const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(format.format(ms)) ?? [];
    return ms + (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  };
}
