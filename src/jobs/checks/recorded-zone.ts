/** Keeps a host whose time zone is only its default from changing the ticks of a job. */
import { ConfigError, printable } from "../../runtime/errors.ts";
import { checkExpression, loadTicks } from "../calendar/cron.ts";
import { EXACT } from "./lost-work.ts";
import type { Schedule, ScheduleOptions } from "../calendar/schedule.ts";
import { DAY_MS, HOUR_MS } from "../calendar/time-zone.ts";

/** The samples span a year, and fall on every day of the week and every hour of the day. */
const SAMPLES = 28;
const SAMPLE_STEP_MS = 13 * DAY_MS + 7 * HOUR_MS;

export class ZoneConflictError extends ConfigError {}

/** For options that `checkSchedule` has accepted. */
export function usesHostZone({ cron, timeZone }: ScheduleOptions): boolean {
  return cron !== undefined && timeZone === undefined && checkExpression(cron).timeZone === undefined;
}

/** Rejects with `ZoneConflictError` if the expression has other ticks in the host's zone than in the recorded one. */
export async function checkHostZone(
  name: string,
  own: Schedule,
  recorded: Schedule | null,
  nowMs: number,
): Promise<void> {
  if (own.cron === undefined || recorded?.cron === undefined || recorded.timeZone === own.timeZone) return;
  const here = await loadTicks(own);
  // This host may not know the recorded time zone.
  const there = await loadTicks({ ...own, timeZone: recorded.timeZone }).catch(() => undefined);
  const agrees = (_: unknown, index: number): boolean => {
    const [left, right] = [here, there].map((ticks) => ticks?.(nowMs + index * SAMPLE_STEP_MS, EXACT));
    return left?.startMs === right?.startMs && left?.endMs === right?.endMs;
  };
  if (Array.from({ length: SAMPLES }).every(agrees)) return;
  throw new ZoneConflictError(
    printable(
      `job ${JSON.stringify(name)} is recorded in the time zone ${recorded.timeZone}, but this host's is ${own.timeZone}, ` +
        `which gives other ticks. Set timeZone (--time-zone) to ${recorded.timeZone}, or to another zone to move the job.`,
    ),
  );
}
