/**
 * Decides whether a tick may start, for the timer, the catch-up, a retry and a trigger. `oncePer` asks under the job's lock,
 * once it has found no claim and no pause in the store. What remains is what the store may have lost.
 */
import type { Tick } from "../calendar/cron.ts";
import { occurrenceAt } from "../calendar/schedule.ts";
import { type JobHistory, retryDueMs } from "../records/job-history.ts";
import { occurrenceOfTrigger, type Trigger, TRIGGER_PREFIX } from "../records/job-records.ts";
import type { ScheduledJob } from "./scheduled-job.ts";

/** A host whose clock is ahead writes its claim this much before the tick, without a warning about its clock. */
const MAX_SKEW_MS = 10_000;

export const MAY_HAVE_RUN = "the store may have lost the record of its run";

/**
 * - `wait`: not now. The next poll shows why.
 * - `done`: a triggered run has completed the tick.
 * - `unsafe`: it may have run, so it is reported instead.
 */
export type Verdict = "start" | "wait" | "done" | "unsafe";

/** What one replica knows about its own part in a tick. */
export interface Contender {
  readonly tick: Tick;
  readonly id: string;
  /** The tick precedes the start of the schedule. */
  readonly isCatchUp: boolean;
  /** Undefined without `retryFailed`. */
  readonly retryDelayMs: number | undefined;
  /** A start in the history can be that of an attempt of this replica, which never reached its callback. */
  readonly hasFailedStart: boolean;
  /** When another replica was first seen to hold the lock for this tick. Monotonic. */
  readonly takenAtMs: number | undefined;
}

export async function judgeTick(
  job: ScheduledJob,
  contender: Contender,
  history: JobHistory | undefined,
): Promise<Verdict> {
  const { requests, records, memory } = job;
  const { clock } = requests;
  const { tick, id, isCatchUp, retryDelayMs, hasFailedStart, takenAtMs } = contender;
  const isRemembered = (): boolean => memory.isPaused || memory.isClaimed(tick);
  // Either an operator has removed the record, or the refresh restores it.
  if (isRemembered()) await memory.refresh();
  if (isRemembered()) return "wait";
  if (retryDelayMs !== undefined) {
    if (history?.latest?.id === id && history.latest.wasMadeUp) return "done";
    // A run can have failed since the last poll.
    return retryDueMs(history, id, retryDelayMs) <= clock.wallMs() ? "start" : "wait";
  }
  if (isCatchUp) {
    const hasStarted = Number(history?.latest?.startMs) >= tick.startMs && !hasFailedStart;
    return history === undefined || hasStarted || (await whyNotCatchUp(job, tick, history)) ? "unsafe" : "start";
  }
  if (takenAtMs === undefined) return "start";
  // The other replica has either stopped before its claim, or run the tick between two polls of this one.
  const intactMs = (await requests.engine.intactMs(records.claimName(id))) ?? Infinity;
  return intactMs < clock.monotonicMs() - takenAtMs ? "unsafe" : "start";
}

/** Undefined if the absence of the tick's claim proves that it may run. */
export async function whyNotCatchUp(
  job: ScheduledJob,
  tick: Tick,
  { run, scheduledMs = 0 }: JobHistory,
): Promise<string | undefined> {
  const { requests, records, schedule, options } = job;
  // A triggered run of the previous release does not claim its tick.
  const wasTriggered = run?.id.startsWith(`#${TRIGGER_PREFIX}`) && run.startMs >= tick.startMs;
  if (wasTriggered && (!options.retryFailed || run?.outcome === "succeeded")) return "a trigger has run the job since";
  if (options.retryFailed) return undefined;
  const { id } = await occurrenceAt(schedule, tick.startMs);
  const intactMs = await requests.engine.intactMs(records.claimName(id));
  const sinceMs = Math.max(tick.startMs - MAX_SKEW_MS, scheduledMs);
  return intactMs === undefined || intactMs < requests.clock.wallMs() - sinceMs ? MAY_HAVE_RUN : undefined;
}

/** A person has asked for this run, so neither a pause nor an earlier run of the tick prevents it. */
export async function judgeTrigger(job: ScheduledJob, trigger: Trigger): Promise<Verdict> {
  const { requests, records } = job;
  if (!(await isPending(job, trigger))) return "done";
  const intactMs = await requests.engine.intactMs(records.claimName(occurrenceOfTrigger(trigger).id));
  return intactMs === undefined || intactMs >= requests.clock.wallMs() - trigger.sinceMs ? "start" : "unsafe";
}

export async function isPending({ requests, records }: ScheduledJob, { runKey }: Trigger): Promise<boolean> {
  return (await records.readTrigger(requests.clock.wallMs()))?.runKey === runKey;
}
