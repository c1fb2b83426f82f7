/** The options of one call of a locked method. With `@Cron` or `@Interval`, they depend on who calls it. */
import { checkWindow, maxLengthMs } from "../../jobs/calendar/period.ts";
import { checkSchedule, occurrenceAt } from "../../jobs/calendar/schedule.ts";
import { JOB_WARNINGS } from "../../jobs/checks/job-warnings.ts";
import type { JobWarning } from "../../jobs/job.ts";
import { JOB_OPTIONS, processWarnings } from "../../jobs/run/scheduled-jobs.ts";
import { checkObject, REQUEST_OPTIONS } from "../../core/locks/options.ts";
import { systemClock } from "../../runtime/clock.ts";
import { type ScheduledLock, scheduledLockOf } from "./schedule-decorators.ts";
import { type Declaration, hasOwnSchedule, type LockOptions } from "./declarations.ts";

const TICK_OPTIONS = ["cron", "timeZone", "maxDelayMs", "retryFailed", "backfill", "onWarning"];
const DIRECT_OPTIONS = ["ifAvailable", "minHoldMs", "mode", "steal", "onDeadlock"];
const OWN_SCHEDULE_OPTIONS = JOB_OPTIONS.map((option) => (option === "period" ? "oncePer" : option));

/** Throws `ConfigError` for an option that a call of the method would reject as unknown. */
export function checkOptionNames(declaration: Declaration, owner: object): void {
  const { options } = declaration;
  const hasScheduler = isUnderScheduler(declaration, owner);
  const { oncePer, cron } = hasScheduler ? without(options, TICK_OPTIONS) : options;
  const known = oncePer === undefined && cron === undefined ? REQUEST_OPTIONS : OWN_SCHEDULE_OPTIONS;
  checkObject(options, hasScheduler ? [...new Set([...known, ...TICK_OPTIONS])] : known);
}

/** A direct call or another method may hold the lock at the tick, so by default the tick waits for its period. */
export async function tickOptions(
  { declaration: { options }, decorator, schedule }: ScheduledLock,
  name: string,
): Promise<LockOptions> {
  const nowMs = systemClock.wallMs();
  const { lengthMs } = await occurrenceAt(checkSchedule(schedule, nowMs), nowMs);
  const { period, timeZone = options.timeZone, ...others } = schedule;
  // A `waitMs` of 0 would also end the retries of an unavailable store.
  const waitMs = options.waitMs ?? (options.ifAvailable ? undefined : lengthMs);
  const expectsSkips = decorator === "@Interval" && options.ifAvailable === true;
  const onWarning = options.onWarning ?? (expectsSkips ? warningsExceptSkips(name) : undefined);
  return { ...without(options, DIRECT_OPTIONS), ...others, oncePer: period, timeZone, waitMs, onWarning };
}

/** With `ifAvailable`, a polling method asks to be skipped while its previous run continues. */
function warningsExceptSkips(name: string): (warning: JobWarning) => void {
  const warn = processWarnings(name);
  return (warning) => {
    if (warning.code !== JOB_WARNINGS.skipped) warn(warning);
  };
}

export function directOptions(declaration: Declaration, instance: object): LockOptions {
  const { options } = declaration;
  if (isUnderScheduler(declaration, instance)) return without(options, TICK_OPTIONS);
  if (options.runKey === undefined || options.oncePer === undefined) return options;
  // The holder may have been killed, or may run another key, so the call waits for its own result.
  return { ...options, waitMs: options.waitMs ?? maxLengthMs(checkWindow(options.oncePer)) };
}

/**
 * A subclass can override the method with one that has no scheduler, and call the original through `super`. The lock then
 * keeps any schedule of its own, because nothing else stops each replica from running it.
 */
function isUnderScheduler(declaration: Declaration, owner: object): boolean {
  const { prototype, key } = declaration;
  if (scheduledLockOf(owner, key) !== undefined) return true;
  return !hasOwnSchedule(declaration) && scheduledLockOf(prototype, key) !== undefined;
}

function without(options: LockOptions, keys: readonly string[]): LockOptions {
  return Object.fromEntries(Object.entries(options).filter(([key]) => !keys.includes(key)));
}
