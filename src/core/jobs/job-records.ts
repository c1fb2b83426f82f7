/**
 * The stored format of a scheduled job. It uses three kinds of marker:
 *
 * - `holdfast:job:["NAME","RUN"]` exists once a period is used up. RUN is `LENGTH@START` or `#RUNKEY`.
 * - `holdfast:job:["NAME","RUN","outcome"]` has the label `succeeded` or `failed`. It is informational and may be missing.
 * - `holdfast:job:["NAME"]` holds the latest schedule in its label, as `LENGTH`, `LENGTH@ZONE` or `LENGTH#RUNKEY`, so that any
 *   host can report the current period.
 *
 * If a name would be too long, the JSON part is replaced by its SHA-256 digest.
 */
import type { Client } from "../contract/engine.ts";
import { JOB_RECORD_PREFIX, MAX_MARKER_TTL_MS, type Marker, type Markers } from "../contract/markers.ts";
import { nameProblem } from "../contract/name.ts";
import { labelled, withLabel } from "../locks/label.ts";
import { checkSchedule, DAY_MS, type JobPeriod, maxLengthMs, type Schedule } from "./period.ts";

export type RunOutcome = "succeeded" | "failed";

export function runId({ length, runKey }: Schedule, { key }: JobPeriod): string {
  return runKey === undefined ? `${length}@${key}` : `#${runKey}`;
}

/** How long a record outlives its period, which is how far a host's clock may lag: 60 periods, from 10 minutes to a day. */
export function retentionMs(schedule: Schedule): number {
  return Math.min(Math.max(60 * maxLengthMs(schedule), 600_000), DAY_MS);
}

export class JobRecords {
  readonly #markers: Markers;
  readonly #job: string;

  constructor(markers: Markers, job: string) {
    this.#markers = markers;
    this.#job = job;
  }

  readRun(id: string): Promise<Marker | null> {
    return this.#markers.get(this.#name(id));
  }

  writeRun(id: string, ttlMs: number, client: Client): Promise<void> {
    return this.#markers.set(this.#name(id), Math.ceil(ttlMs), client);
  }

  async readOutcome(id: string): Promise<RunOutcome | "unknown"> {
    const marker = await this.#markers.get(this.#name(id, "outcome"));
    const label = marker && labelled(marker.client).label;
    return label === "succeeded" || label === "failed" ? label : "unknown";
  }

  writeOutcome(id: string, outcome: RunOutcome, ttlMs: number, client: Client): Promise<void> {
    return this.#markers.set(this.#name(id, "outcome"), Math.ceil(ttlMs), withLabel(client, outcome));
  }

  /** Deletes the outcome first, so that a rerun cannot inherit it. */
  async deleteRun(id: string): Promise<void> {
    await this.#markers.delete(this.#name(id, "outcome"));
    await this.#markers.delete(this.#name(id));
  }

  async readSchedule(): Promise<Schedule | null> {
    const marker = await this.#markers.get(this.#name());
    if (marker === null) return null;
    const [, length, timeZone, runKey] = /^(\w+)(?:@(.+)|#(.+))?$/s.exec(labelled(marker.client).label) ?? [];
    return checkSchedule(length === "month" ? length : Number(length), timeZone, runKey);
  }

  /** Writes only if the schedule changed or its marker needs a new lifetime. */
  async writeSchedule(schedule: Schedule, client: Client, nowMs: number): Promise<void> {
    const { length, timeZone, runKey } = schedule;
    const label = `${length}${timeZone === undefined ? "" : `@${timeZone}`}${runKey === undefined ? "" : `#${runKey}`}`;
    const ttlMs = Math.min(3 * maxLengthMs(schedule) + DAY_MS, MAX_MARKER_TTL_MS);
    const current = await this.#markers.get(this.#name());
    if (current !== null) {
      const isFresh = nowMs - current.sinceMs < Math.min(ttlMs / 4, DAY_MS);
      if (isFresh && labelled(current.client).label === label) return;
      await this.#markers.delete(this.#name());
    }
    await this.#markers.set(this.#name(), ttlMs, withLabel(client, label));
  }

  #name(...id: string[]): string {
    const text = JSON.stringify([this.#job, ...id]);
    if (nameProblem(JOB_RECORD_PREFIX + text) === undefined) return JOB_RECORD_PREFIX + text;
    // Loaded on demand, because node:crypto slows the start of the CLI.
    return JOB_RECORD_PREFIX + process.getBuiltinModule("node:crypto").hash("sha256", text);
  }
}
