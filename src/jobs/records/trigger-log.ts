/**
 * The last triggers of all jobs, in one marker, so that a manager polls once for all its schedules. The label is a list of
 * `JOB.RUNKEY`, oldest first and separated by spaces, where JOB is a hash of the name. An entry is only a hint to read that
 * job's trigger.
 */
import type { Client } from "../../core/contract/engine.ts";
import { type Markers, TRIGGER_LOG } from "../../core/contract/markers.ts";
import { labelled, withLabel } from "../../core/locks/codec.ts";
import { TRIGGER_TTL_MS } from "./job-records.ts";

const MAX_ENTRIES = 100;

export async function readTriggerLog(markers: Markers): Promise<string[]> {
  const marker = await markers.get(TRIGGER_LOG);
  return marker === null ? [] : labelled(marker.client).label.split(" ");
}

/** The caller serializes the writes. */
export async function announceTrigger(markers: Markers, job: string, runKey: string, client: Client): Promise<void> {
  const entries = [...(await readTriggerLog(markers)), `${hashOf(job)}.${runKey}`].slice(-MAX_ENTRIES);
  await markers.delete(TRIGGER_LOG);
  await markers.set(TRIGGER_LOG, TRIGGER_TTL_MS, withLabel(client, entries.join(" ")));
}

/** Returns a test of whether a job may have been triggered after the entry `seen`, or at all if that is undefined. */
export function triggeredSince(entries: readonly string[], seen: string | undefined): (job: string) => boolean {
  const position = seen === undefined ? -1 : entries.indexOf(seen);
  const isIncomplete = position === -1 && (seen !== undefined || entries.length === MAX_ENTRIES);
  const hashes = new Set(entries.slice(position + 1).map((entry) => entry.split(".")[0]));
  return (job) => isIncomplete || hashes.has(hashOf(job));
}

function hashOf(job: string): string {
  return Buffer.from(job)
    .reduce((hash, byte) => (hash * 257 + byte) % 2_147_483_647, 0)
    .toString(36);
}
