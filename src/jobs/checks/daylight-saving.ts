/**
 * Windows without a time zone are aligned to UTC. A scheduler in local time fires at another UTC time after the offset
 * changes, so two of its ticks can share a window. Until then it looks like a scheduler in UTC, or like a timer that
 * polls, and both of those are correct.
 */
import { ConfigError } from "../../runtime/errors.ts";
import type { JobWarning } from "../job.ts";
import { USE_CRON, warning } from "./job-warnings.ts";
import { ORDINARY_DELAY_MS, windowAt } from "../calendar/period.ts";
import type { Occurrence } from "../calendar/schedule.ts";
import { HOUR_MS, hostOffsetMs, hostOffsetsMs } from "../calendar/time-zone.ts";

const ADVICE = `${USE_CRON}, or set timeZone (--time-zone) to the scheduler's zone, which may be UTC.`;
const MAX_POLLED_JOBS = 10_000;

/** For each manager, the jobs that it has attempted in the middle of a claimed window. */
const polledJobs = new WeakMap<object, Set<string>>();

/** Warns of a run whose local time falls into another window in another season. */
export function daylightSavingRisk(name: string, occurrence: Occurrence): JobWarning | undefined {
  const { schedule, period, atMs } = occurrence;
  if (schedule.cron !== undefined || !isUtcWindow(occurrence)) return undefined;
  const [currentMs = 0, ...others] = hostOffsetsMs(atMs);
  if (others.every((offsetMs) => windowAt(schedule, atMs + currentMs - offsetMs).key === period.key)) return undefined;
  const risk =
    "periods are aligned to UTC, and daylight saving time on this host moves this time of day into another one";
  return warning("schedule", name, `${risk}. A scheduler in local time will lose a run at the change. ${ADVICE}`);
}

/**
 * Throws `ConfigError` if a whole period has passed on this host's local clock since the window was claimed. The attempt
 * is then the next tick of its scheduler, and "done" would report a success for it.
 */
export function refuseDroppedTick(manager: object, name: string, occurrence: Occurrence, claimedAtMs: number): void {
  if (!isUtcWindow(occurrence)) return;
  const { period, atMs } = occurrence;
  const shiftMs = hostOffsetMs(atMs) - hostOffsetMs(claimedAtMs);
  const localMs = atMs - claimedAtMs + shiftMs;
  if (localMs <= ORDINARY_DELAY_MS) return;
  const polled = polledJobs.get(manager) ?? new Set<string>();
  const isNextTick = shiftMs > 0 && localMs >= Number(period.endMs) - Number(period.startMs) - ORDINARY_DELAY_MS;
  if (isNextTick && !polled.has(name)) {
    const text = `daylight saving time has moved this attempt into period ${period.key}, which the previous one has claimed`;
    throw new ConfigError(warning("schedule", name, `${text}. Periods are aligned to UTC. ${ADVICE}`).message);
  }
  if (polled.size >= MAX_POLLED_JOBS) polled.clear();
  polledJobs.set(manager, polled.add(name));
}

/** A shorter window cannot have a time zone. */
function isUtcWindow({ schedule, lengthMs }: Occurrence): boolean {
  if (schedule.cron !== undefined || schedule.isInterval || schedule.runKey !== undefined) return false;
  return schedule.timeZone === undefined && lengthMs >= 2 * HOUR_MS;
}
