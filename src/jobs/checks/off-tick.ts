/**
 * A scheduler starts an attempt close to a tick. Any other attempt suggests that it disagrees about the zone, dialect
 * or time.
 */
import { expressionOf, type TickSchedule } from "../calendar/cron.ts";
import { matchesEitherDay } from "../calendar/cron-dialects.ts";
import type { JobWarning } from "../job.ts";
import type { JobHistory } from "../records/job-history.ts";
import { DECLARE_DELAY, warning } from "./job-warnings.ts";
import { ORDINARY_DELAY_MS } from "../calendar/period.ts";
import { describeSchedule, type Occurrence, occurrenceAt } from "../calendar/schedule.ts";
import { isoTime, localClock, processZone } from "../calendar/time-zone.ts";

export interface AttemptFacts {
  readonly retryFailed: boolean;
  readonly isClaimed: boolean;
  /** As it was before this attempt. */
  readonly history: JobHistory | undefined;
  /** The time on this host before any wait for the lock. */
  readonly calledAtMs: number;
  /** Identifies the lock manager. */
  readonly caller: object;
}

/** After this and any delay that the job declares, it is also overdue. */
const MAX_DELAY_MS = 300_000;
/** Time zones differ by multiples of this. */
const ZONE_STEP_MS = 900_000;
const MAX_RETRY_DELAY_MS = 3_600_000;
const MAX_COUNTED_JOBS = 256;

const counts = new WeakMap<object, Map<string, { readonly last: Occurrence; readonly surplus: number }>>();

export async function offTick(name: string, own: Occurrence, facts: AttemptFacts): Promise<JobWarning | undefined> {
  const { schedule, period, atMs } = own;
  const { retryFailed, isClaimed, history, calledAtMs, caller } = facts;
  // An `at` that is not about now names another run.
  if (schedule.cron === undefined || Math.abs(calledAtMs - atMs) > MAX_DELAY_MS) return undefined;
  const outcome = history?.latest?.id === own.id ? history.latest.outcome : undefined;
  // Nothing is left to retry after a success, unless the period has been cleared.
  const isRetry = outcome === "succeeded" ? retryFailed && !isClaimed : outcome !== undefined;
  const report = (problem: string, advice: string): JobWarning => {
    const result = isClaimed ? "began long before and is already claimed, so the attempt does not run" : "applies";
    const text = `the attempt at ${isoTime(atMs)} ${problem} ${describeSchedule(schedule)}`;
    return warning("schedule", name, `${text}. Period ${period.key} ${result}. ${advice}`);
  };
  if (isOnTick(own)) {
    // In a period that needed a retry, further attempts do not indicate further ticks.
    if (isRetry || (isClaimed && history?.latest?.wasRetried)) return undefined;
    if (exceedsTicks(caller, name, own)) {
      return report("is one of more attempts than ticks of", "Check that the scheduler uses the same expression.");
    }
    return retryFailed && !isClaimed ? missedTick(name, own, schedule, history) : undefined;
  }
  const isExpected = isRetry || (retryFailed && isClaimed && isNeedlessRetry(own, history));
  const zone = await explainingZone(schedule, atMs, isExpected);
  const mayFollowOutage = retryFailed && !isClaimed && !wasEquallyLate(own, history);
  if (zone === undefined && (isExpected || mayFollowOutage)) return undefined;
  const lateness = `The attempt is ${Math.round(delayOf(own) / 60_000)} min late. ${DECLARE_DELAY}`;
  return report("is not at a tick of", `${lateness} ${zone ?? otherCause(own)}${tzRemark(own)}`);
}

function delayOf({ atMs, period }: Occurrence): number {
  return atMs - Number(period.startMs);
}

function isOnTick(occurrence: Occurrence): boolean {
  const { schedule, period, atMs, lengthMs } = occurrence;
  const toleranceMs = Math.max(ORDINARY_DELAY_MS, Math.min(lengthMs / 2, MAX_DELAY_MS)) + (schedule.maxDelayMs ?? 0);
  if (delayOf(occurrence) <= toleranceMs) return true;
  // Some schedulers fire a fixed time again when the clock is set back.
  const toLocal = localClock(schedule.timeZone);
  return Math.abs(toLocal(atMs) - toLocal(Number(period.startMs))) <= toleranceMs;
}

/** A host retries its own failure even if another host has succeeded since. */
function isNeedlessRetry({ id, atMs }: Occurrence, history: JobHistory | undefined): boolean {
  if (history?.run?.id !== id) return false;
  // An outage leaves no record of a failure, but the hosts then retry at about the same time.
  return atMs - history.run.startMs <= (history.latest?.wasRetried ? MAX_RETRY_DELAY_MS : ORDINARY_DELAY_MS);
}

/** With `retryFailed`, the late attempts of a scheduler in another zone look like retries. Omitted ticks reveal it. */
function missedTick(
  name: string,
  { period }: Occurrence,
  schedule: TickSchedule,
  history: JobHistory | undefined,
): JobWarning | undefined {
  // `reportLostWork` has the ticks of `scheduleJob`.
  if (history?.schedule.cron !== schedule.cron || history.scheduledMs !== undefined) return undefined;
  const tickMs = history.latest?.endMs ?? Infinity;
  // Late hosts can all miss a short period, and node-cron omits the ticks that match only one day field.
  if (Number(period.startMs) - tickMs <= MAX_DELAY_MS || matchesEitherDay(expressionOf(schedule))) return undefined;
  const advice =
    "Unless an outage or a long run explains that, check the scheduler's expression and time zone (--time-zone).";
  const tick = `the tick at ${isoTime(tickMs)} of ${describeSchedule(schedule)}`;
  return warning("schedule", name, `no run started for ${tick}. ${advice}`);
}

/**
 * A retry after an outage is the first attempt that the store sees. Only a scheduler is late by the same time again.
 */
function wasEquallyLate(own: Occurrence, history: JobHistory | undefined): boolean {
  const { run, latest } = history ?? {};
  if (!latest || run?.id !== latest.id) return false;
  return Math.abs(run.startMs - latest.startMs - delayOf(own)) <= ORDINARY_DELAY_MS;
}

/** A retry can meet a tick of another zone by chance, so only the scheduler's own setting counts for it. */
async function explainingZone(schedule: TickSchedule, atMs: number, isRetry: boolean): Promise<string | undefined> {
  const { CRON_TZ, TZ } = process.env;
  const candidates = [
    [CRON_TZ, "which CRON_TZ names"],
    [processZone(), TZ ? "which TZ names" : "this host's time zone"],
    ["UTC", "the default of many schedulers"],
  ];
  for (const [timeZone, source] of candidates.slice(0, isRetry ? 1 : undefined)) {
    // The variable may contain anything.
    const there = timeZone && (await occurrenceAt({ ...schedule, timeZone }, atMs).catch(() => undefined));
    if (!there || !isOnTick(there)) continue;
    const advice = `Only if the scheduler uses that zone, set timeZone (--time-zone) to ${timeZone}.`;
    return `It also matches a tick in ${timeZone}, ${source}. ${advice}`;
  }
  return undefined;
}

function otherCause({ period, atMs }: Occurrence): string {
  if (Number(period.endMs) - atMs <= ORDINARY_DELAY_MS) return "The next tick is near, so check this host's clock.";
  return (
    "Otherwise check the scheduler's expression and time zone (--time-zone). " +
    "For a manual run, replace cron with runKey (--run-key)."
  );
}

function tzRemark(own: Occurrence): string {
  const isShifted = delayOf(own) % ZONE_STEP_MS <= ORDINARY_DELAY_MS;
  if (!isShifted || !process.env["TZ"] || process.env["CRON_TZ"] || own.schedule.timeZone !== processZone()) return "";
  return " TZ sets the default time zone of this job, but not the one in which cron starts it.";
}

/**
 * In a short period, one late attempt looks like another tick. Lateness cannot give a caller more attempts than periods
 * for long.
 */
function exceedsTicks(caller: object, name: string, own: Occurrence): boolean {
  if (own.lengthMs > 2 * ORDINARY_DELAY_MS) return false;
  const jobs = counts.get(caller) ?? new Map<string, { readonly last: Occurrence; readonly surplus: number }>();
  const { last, surplus: before = 0 } = jobs.get(name) ?? {};
  let surplus = last?.period.endMs === own.period.startMs ? before : 0;
  // Concurrent calls belong to one tick.
  if (last?.id === own.id) surplus = before + Number(own.atMs - last.atMs >= 500);
  const isExceeded = surplus > (ORDINARY_DELAY_MS + (own.schedule.maxDelayMs ?? 0)) / own.lengthMs + 1;
  if (jobs.size >= MAX_COUNTED_JOBS) jobs.clear();
  counts.set(caller, jobs.set(name, { last: own, surplus: isExceeded ? 0 : surplus }));
  return isExceeded;
}
