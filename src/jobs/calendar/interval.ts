/** The ticks of `every`, which are the starts of its windows. */
import type { Ticks } from "./cron.ts";
import { earlyToleranceMs, maxLengthMs, windowOfLocalTime, type WindowSchedule } from "./period.ts";

export function windowTicks(schedule: WindowSchedule): Ticks {
  const earlyMs = earlyToleranceMs(maxLengthMs(schedule));
  return (givenMs, options) => {
    const atMs = options?.isExact ? givenMs : givenMs + earlyMs;
    const window = windowOfLocalTime(schedule, atMs);
    // If a window begins in a repeated or skipped hour, the local time can belong to a neighbor.
    if (atMs >= window.endMs) return windowOfLocalTime(schedule, window.endMs);
    if (atMs < window.startMs) return windowOfLocalTime(schedule, window.startMs - maxLengthMs(schedule) / 2);
    return window;
  };
}
