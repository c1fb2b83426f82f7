/** The last runs of a job and their errors, within the size that every engine can store. */
import { MAX_VALUE_BYTES } from "../../core/contract/name.ts";
import type { JobError, JobLastRun } from "../job.ts";
import { shortened } from "./job-error.ts";

const MAX_RUNS = 10;
/** Leaves room for the register's version. */
const MAX_HISTORY_BYTES = MAX_VALUE_BYTES - 64;

/** The outcome is "unknown" until the run has ended. */
export interface StoredRun extends Omit<JobLastRun, "error"> {
  readonly id: string;
  readonly token: string;
  readonly error?: JobError | undefined;
  /** Present with `retryFailed`, where a claim proves a success. */
  readonly claimsOnSuccess?: true | undefined;
  /** Present once a replica has reported that the run recorded no end. */
  readonly wasReported?: true;
}

/** The part of a job's history that lists its runs. */
export interface RecentRuns {
  /** Absent before the first run. */
  readonly run?: StoredRun | undefined;
  /** The runs before `run`, newest first. */
  readonly earlier?: readonly PackedRun[] | undefined;
}

/** A stored format. `label` is null if it is the default, "HOST:PID". */
export type PackedRun = readonly [
  period: string,
  label: string | null,
  host: string,
  pid: number,
  startMs: number,
  durationMs: number | null,
  outcome: JobLastRun["outcome"],
  exitCode: number | null,
  error: readonly [name: string, message: string] | null,
];

/** Newest first. */
export function recentRuns(history: RecentRuns | undefined): JobLastRun[] {
  return packedRuns(history).map(unpack);
}

/** The value of `earlier` once another run has started. */
export function earlierRunsAfter(history: RecentRuns | undefined): PackedRun[] {
  return packedRuns(history).slice(0, MAX_RUNS - 1);
}

/** Shortens the messages of the earlier runs, and then drops the oldest of those, until the history can be stored. */
export function fitted<History extends RecentRuns>(history: History): History {
  let earlier = history.earlier ?? [];
  const fits = (): boolean => Buffer.byteLength(JSON.stringify({ ...history, earlier })) <= MAX_HISTORY_BYTES;
  for (const maxLength of [150, 100, 50, 20]) {
    if (!fits()) earlier = earlier.map((run) => withShorterMessage(run, maxLength));
  }
  while (earlier.length > 0 && !fits()) earlier = earlier.slice(0, -1);
  return { ...history, earlier };
}

function withShorterMessage(packed: PackedRun, maxLength: number): PackedRun {
  const { error, ...run } = unpack(packed);
  return error === null ? packed : pack({ ...run, error: { ...error, message: shortened(error.message, maxLength) } });
}

function packedRuns(history: RecentRuns | undefined): PackedRun[] {
  return history?.run === undefined ? [] : [pack(history.run), ...(history.earlier ?? [])];
}

function pack({
  period,
  by,
  startMs,
  durationMs,
  outcome,
  exitCode,
  error,
}: Omit<StoredRun, "id" | "token">): PackedRun {
  const label = by.label === `${by.host}:${by.pid}` ? null : by.label;
  const thrown = error === undefined ? null : ([error.name, error.message] as const);
  return [period, label, by.host, by.pid, startMs, durationMs, outcome, exitCode, thrown];
}

function unpack([period, label, host, pid, startMs, durationMs, outcome, exitCode, error]: PackedRun): JobLastRun {
  const by = { label: label ?? `${host}:${pid}`, host, pid };
  return { period, by, startMs, durationMs, outcome, exitCode, error: error && { name: error[0], message: error[1] } };
}
