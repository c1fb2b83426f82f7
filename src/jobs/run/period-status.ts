/** Reads whether a period is due, running or claimed. */
import type { Marker } from "../../core/contract/markers.ts";
import { labelled } from "../../core/locks/codec.ts";
import type { Requests } from "../../core/locks/manager/requests.ts";
import type { Occurrence } from "../calendar/schedule.ts";
import type { JobPaused, JobStatus } from "../job.ts";
import { markersOf } from "../records/hold-markers.ts";
import { JobRecords } from "../records/job-records.ts";

/** The period that a call has selected. */
export interface Selection {
  readonly requests: Requests;
  readonly records: JobRecords;
  readonly name: string;
  readonly occurrence: Occurrence;
  /** The time on this host before any wait. */
  readonly calledAtMs: number;
}

export function select(requests: Requests, name: string, occurrence: Occurrence): Selection {
  const records = new JobRecords(markersOf(requests.engine), name);
  return { requests, records, name, occurrence, calledAtMs: requests.clock.wallMs() };
}

export async function readStatus({ requests, records, name, occurrence }: Selection): Promise<JobStatus> {
  const [holder] = await requests.reads.holders(name);
  // A run publishes its id with its lock.
  const isThisRun = holder?.value === occurrence.id;
  const record = isThisRun ? null : await records.findRun(occurrence);
  if (record !== null) return { status: "done", ...attributed(occurrence, record.marker) };
  if (holder === undefined) return { status: "due", period: occurrence.period };
  return { status: "running", ...attributed(occurrence, holder), skipped: !isThisRun };
}

export async function readStatusWithOutcome(selection: Selection): Promise<JobStatus> {
  const { records, occurrence } = selection;
  const status = await readStatus(selection);
  if (status.status !== "done") return status;
  const record = await records.findRun(occurrence);
  return { ...status, outcome: await records.readOutcome(record?.id ?? occurrence.id) };
}

/** The fields of a result that name the period, and the client that has claimed, locked or paused it. */
export function attributed({ period }: Occurrence, { client, sinceMs }: Marker): Omit<JobPaused, "status"> {
  const { label, host, pid } = labelled(client);
  return { period, by: { label, host, pid }, sinceMs };
}
