/** One call of `scheduleJob`, as its start, its ticks and its triggers share it. */
import { MissedTickError } from "../../runtime/errors.ts";
import type { Tick } from "../calendar/cron.ts";
import { type DeadRun, type MissedTicks, missedWarning } from "../checks/lost-work.ts";
import type { JobWarning } from "../job.ts";
import type { SchedulerRules } from "../run/job-attempt.ts";
import type { JobMemory } from "./job-memory.ts";
import type { JobSettings } from "./job-settings.ts";

export interface ScheduledJob extends JobSettings {
  readonly memory: JobMemory;
  /** The last consecutive ticks of which this replica has reported that they did not run. */
  lastReported?: { readonly startMs: number; readonly last: Tick };
  /** The last tick that was skipped here, and when the run that blocked it was granted the lock. */
  lastSkipped?: { readonly endMs: number; readonly blockedSinceMs: number | undefined };
  /** The token of the last run that this replica made or has reported. */
  knownToken?: string;
}

export function reportDeadRun(job: ScheduledJob, { token, error, period }: DeadRun): void {
  if (token !== job.knownToken) job.fail(error, period);
  job.knownToken = token;
}

/** A replica reports a tick when it gives up on it, and need not do so again when it enters the tick in the history. */
export function reportMissed(
  job: ScheduledJob,
  missed: MissedTicks,
  { message }: JobWarning = missedWarning(job.name, missed),
): void {
  const { first, last } = missed;
  const known = job.lastReported;
  // Starts are compared, because one period of a replaced schedule can span many ticks of this one.
  if (known !== undefined && first.startMs >= known.startMs && last.startMs <= known.last.startMs) return;
  job.lastReported = { startMs: known?.last.endMs === first.startMs ? known.startMs : first.startMs, last };
  job.fail(new MissedTickError(message, first.key, last.key), first);
}

/** The rules that the attempts of ticks and of triggers have in common. */
export function commonRules(job: ScheduledJob): Omit<SchedulerRules, "mayWait" | "mayRun"> {
  return {
    usesHostZone: job.usesHostZone,
    watchedFromMs: job.watchedFromMs,
    completed: (history) => job.memory.completed(history),
    onDeadRun: (deadRun) => reportDeadRun(job, deadRun),
    onMissed: (missed) => reportMissed(job, missed),
  };
}
