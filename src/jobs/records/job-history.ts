/** The durable record of a job's schedule and last runs. It is written when a run starts and again when it ends. */
import type { Traits } from "../../core/contract/engine.ts";
import { MAX_MARKER_TTL_MS } from "../../core/contract/markers.ts";
import { earlierRunsAfter, type RecentRuns, type StoredRun } from "./recent-runs.ts";
import type { Tick } from "../calendar/cron.ts";
import type { Occurrence, Schedule } from "../calendar/schedule.ts";
import { DAY_MS } from "../calendar/time-zone.ts";

const MIN_RETENTION_MS = 90 * DAY_MS;
/** More shutdowns than a rolling restart causes during one job. */
const MAX_STOPS = 10;
const UNKNOWN_CLIENT = { label: "unknown", host: "unknown", pid: 0 };

/** Stored as JSON. Later releases may add fields. Times are from the clock of the host that ran the job. */
export interface JobHistory extends RecentRuns {
  readonly name: string;
  /** That of the last start of `scheduleJob` or of `latest`, or of the last run if the job has only used run keys. */
  readonly schedule: Schedule;
  /** Present if `scheduleJob` runs the job. The ticks of `schedule` count from this time. */
  readonly scheduledMs?: number | undefined;
  /** Present if the replica that last started the schedule or ran a tick does not poll for triggers. */
  readonly ignoresTriggers?: true | undefined;
  /** The ticks before this time have started or have been reported. */
  readonly reportedMs?: number | undefined;
  /** The latest period that has started. Neither a run key nor a backfill replaces it. */
  readonly latest: {
    readonly id: string;
    readonly startMs: number;
    readonly endMs: number;
    readonly outcome: StoredRun["outcome"];
    /** Present if an earlier run of this period had started. */
    readonly wasRetried?: true;
    /** Of those earlier runs, how many failed or crashed. A stored record can lack all of the counts. */
    readonly failures?: number;
    /** How many of them recorded no end. */
    readonly crashes?: number;
    /** How many other earlier runs a shutdown aborted. */
    readonly stops?: number;
    /** When the last run failed. Its `startMs` precedes the callback, so `durationMs` does not tell. */
    readonly failedAtMs?: number;
    /** Present if a shutdown aborted the last run, which is then neither a failure nor a crash. */
    readonly wasStopped?: true;
    /** That of its last run. */
    readonly claimsOnSuccess?: true | undefined;
    /** Present if `scheduleJob` retries the period. */
    readonly retryDelayMs?: number | undefined;
    /** The last run of this period, once another has replaced it as `run`. */
    readonly lastRun?: RunTimes;
    /** Present if a triggered run has succeeded since that last run. */
    readonly wasMadeUp?: true;
  } | null;
  readonly lastSuccessMs: number | null;
}

type Latest = NonNullable<JobHistory["latest"]>;

type RunTimes = Pick<StoredRun, "startMs" | "durationMs">;

export type RunEnd = Pick<StoredRun, "outcome" | "exitCode" | "error"> & { readonly durationMs: number };

/** How a run was started. */
export interface RunMode extends Pick<Latest, "claimsOnSuccess" | "retryDelayMs"> {
  readonly startedBy?: "tick" | "trigger" | undefined;
}

/** Whether the job has ticks or windows, and not only run keys. */
export function hasSchedule(history: JobHistory | undefined): boolean {
  return history !== undefined && (history.latest !== null || history.scheduledMs !== undefined);
}

/** Records whether the manager with these traits, which schedules the job, polls for triggers. */
export function scheduledBy<History extends JobHistory>(history: History, { triggerPollMs }: Traits): History {
  return { ...history, ignoresTriggers: triggerPollMs === 0 || undefined };
}

export function hasSucceeded({ outcome, wasMadeUp }: Latest): boolean {
  return outcome === "succeeded" || wasMadeUp === true;
}

export function afterStart(
  previous: JobHistory | undefined,
  name: string,
  { schedule, period, id }: Occurrence,
  start: Pick<StoredRun, "by" | "token" | "startMs">,
  { startedBy, ...mode }: RunMode = {},
): JobHistory & { readonly run: StoredRun } {
  const { claimsOnSuccess } = mode;
  const run = {
    ...start,
    id,
    period: period.key,
    claimsOnSuccess,
    durationMs: null,
    outcome: "unknown",
    exitCode: null,
  } as const;
  const earlier = earlierRunsAfter(previous);
  const { startMs, endMs } = period;
  if (
    previous !== undefined &&
    hasSchedule(previous) &&
    (endMs === null || isBackfill(previous, endMs, start.startMs))
  ) {
    return { ...previous, run, earlier, latest: previous.latest && withLastRun(previous, previous.latest) };
  }
  const retry = previous?.latest?.id === id ? earlierRuns(previous, previous.latest) : {};
  const latest =
    startMs === null || endMs === null ? null : { id, startMs, endMs, outcome: run.outcome, ...retry, ...mode };
  const scheduledMs = previous?.scheduledMs ?? (startedBy === "tick" ? latest?.startMs : undefined);
  const { ignoresTriggers, reportedMs, lastSuccessMs = null } = previous ?? {};
  return { name, schedule, scheduledMs, ignoresTriggers, reportedMs, run, earlier, latest, lastSuccessMs };
}

/** Keeps what the retries of `latest` depend on through a manual run. */
function withLastRun(history: JobHistory, latest: Latest): Latest {
  const run = lastRunOf(history, latest.id);
  return run === undefined ? latest : { ...latest, lastRun: { startMs: run.startMs, durationMs: run.durationMs } };
}

/** Counts the last run of `latest` among its earlier ones. */
function earlierRuns(history: JobHistory, latest: Latest): Partial<Latest> {
  const hasFailed = latest.outcome !== "succeeded" && !latest.wasStopped;
  const hasCrashed = lastRunOf(history, latest.id)?.durationMs === null;
  return {
    wasRetried: true,
    failures: (latest.failures ?? 0) + Number(hasFailed),
    crashes: (latest.crashes ?? 0) + Number(hasCrashed),
    stops: stopsOf(latest),
  };
}

function stopsOf({ stops = 0, wasStopped }: Latest): number {
  return wasStopped ? stops + 1 : stops;
}

/** The last run of the period `id`, if that is the latest period or has the job's last run. */
export function lastRunOf(history: JobHistory | undefined, id: string): RunTimes | undefined {
  if (history?.run?.id === id) return history.run;
  return history?.latest?.id === id ? history.latest.lastRun : undefined;
}

/**
 * Whether the job appears to end its own process: a run of the tick has crashed and a later one has not ended, or
 * shutdowns keep aborting it. A process can shut down gracefully after an uncaught exception or at a memory limit.
 */
export function isCrashLoop(history: JobHistory, tick: { readonly startMs: number }): boolean {
  const { latest } = history;
  if (latest?.startMs !== tick.startMs) return false;
  if (stopsOf(latest) >= MAX_STOPS) return true;
  if (lastRunOf(history, latest.id)?.durationMs !== null) return false;
  // Without the count, any earlier run may have crashed.
  return (latest.crashes ?? Number(latest.wasRetried === true)) > 0;
}

/** When the period `id` may run again under `retryDelayMs`. The end of a crashed run is unknown, so its start counts. */
export function retryDueMs(history: JobHistory | undefined, id: string, retryDelayMs: number | undefined): number {
  const [run, latest] = [lastRunOf(history, id), history?.latest];
  if (retryDelayMs === undefined || run === undefined || latest?.id !== id) return -Infinity;
  if (latest.outcome === "succeeded" || latest.wasStopped) return -Infinity;
  return (latest.failedAtMs ?? run.startMs + (run.durationMs ?? 0)) + retryDelayMs * 2 ** (latest.failures ?? 0);
}

/** A period far in the future comes from a wrong clock, and must not turn every later run into a backfill. */
export function isBackfill({ latest }: JobHistory, endMs: number, nowMs: number): boolean {
  return latest !== null && endMs <= latest.startMs && latest.startMs <= nowMs + DAY_MS;
}

export function afterEnd(
  history: JobHistory & { readonly run: StoredRun },
  end: RunEnd,
  nowMs: number,
  { wasStopped, startedBy }: Pick<RunMode, "startedBy"> & { readonly wasStopped: boolean },
): JobHistory {
  const { run, lastSuccessMs } = history;
  const isSuccess = end.outcome === "succeeded";
  const cause = wasStopped ? { wasStopped } : end.outcome === "failed" && { failedAtMs: nowMs };
  let { latest } = history;
  if (latest?.id === run.id) latest = { ...latest, outcome: end.outcome, ...cause };
  else if (latest !== null && startedBy === "trigger" && isSuccess) latest = { ...latest, wasMadeUp: true };
  return {
    ...history,
    run: { ...run, ...end },
    latest,
    lastSuccessMs: isSuccess ? run.startMs + end.durationMs : lastSuccessMs,
  };
}

/**
 * Enters a claimed tick whose start or success the history has lost, and returns any other history as it is. The earlier
 * ticks are then no longer owed: the run of this one has reported those that were missed.
 */
export function withClaim(history: JobHistory, id: string, tick: Tick, outcome: Latest["outcome"]): JobHistory {
  const { latest, run, scheduledMs = Infinity } = history;
  const { key, startMs, endMs } = tick;
  const lastSuccessMs = outcome === "succeeded" ? startMs : history.lastSuccessMs;
  if (startMs >= Math.max(latest?.endMs ?? 0, scheduledMs)) {
    const lost = { id, period: key, by: UNKNOWN_CLIENT, token: "", startMs, durationMs: null, exitCode: null };
    return {
      ...history,
      // Without a duration, it would be reported as dead.
      run: { ...lost, outcome, wasReported: true },
      earlier: earlierRunsAfter(history),
      latest: { id, startMs, endMs, outcome },
      lastSuccessMs,
    };
  }
  // The success of a tick that has been retried may be that of an earlier run.
  const isUnfinished = latest?.id === id && !latest.wasRetried && run?.id === id && run.durationMs === null;
  if (!isUnfinished || outcome !== "succeeded" || latest.outcome === outcome) return history;
  return { ...history, run: { ...run, outcome, wasReported: true }, latest: { ...latest, outcome }, lastSuccessMs };
}

/** 90 days or three periods, whichever is longer, plus a day for clock differences. */
export function historyTtlMs({ latest }: JobHistory, lengthMs: number): number {
  // The scheduled period may be a short month or a 23-hour day.
  const periodMs = Math.max(lengthMs, latest === null ? 0 : latest.endMs - latest.startMs) + 3 * DAY_MS;
  return Math.min(Math.max(MIN_RETENTION_MS, 3 * periodMs) + DAY_MS, MAX_MARKER_TTL_MS);
}

/** The `exitCode` property of a callback's result or error, as the CLI and process libraries set it. */
export function exitCodeOf(ending: unknown): number | null {
  if (typeof ending !== "object" || ending === null || !Object.hasOwn(ending, "exitCode")) return null;
  const { exitCode } = ending as { exitCode: unknown };
  return Number.isInteger(exitCode) ? (exitCode as number) : null;
}
