/**
 * The outcomes of local runs, one JSON line each, in the state directory. A store keeps nothing about a released lock.
 */
import { appendFileSync, existsSync, readFileSync, renameSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { isoTime } from "../jobs/calendar/time-zone.ts";
import { inheritOwner } from "../platform/file-access.ts";
import { stateDirectory } from "../platform/state-directory.ts";
import { parseJson } from "../runtime/json.ts";
import { describeMs } from "./duration.ts";
import { createDirectories, type Store } from "./store.ts";

/** The size at which the file is rotated. One old file is kept. */
const MAX_FILE_BYTES = 1_000_000;
const OLD = ".1";

export interface FinishedRun {
  readonly name: string;
  readonly token: string;
  /** Milliseconds since the Unix epoch. */
  readonly beganMs: number;
  readonly endedMs: number;
  readonly exitCode: number;
}

/** Never throws: the record is informational. */
export function recordRun(store: Store, run: FinishedRun): void {
  try {
    const path = fileOfRuns();
    const line = `${JSON.stringify({ store: idsOf(store)[0], ...run })}\n`;
    createDirectories(dirname(path));
    const isNew = !existsSync(path);
    appendFileSync(path, line, { mode: 0o600 });
    if (isNew) inheritOwner(path);
    if (statSync(path).size > MAX_FILE_BYTES) renameSync(path, path + OLD);
  } catch {
    // The user has no home directory, or the disk is read-only or full.
  }
}

/** "last run here: ended 2026-01-31T03:00:05Z with exit code 0, after 5 s"; undefined when none is known. */
export function describeLastRun(store: Store, name: string): string | undefined {
  const run = lastRun(store, name);
  if (run === undefined) return undefined;
  const { endedMs, beganMs, exitCode } = run;
  return `last run here: ended ${isoTime(endedMs)} with exit code ${exitCode}, after ${describeMs(endedMs - beganMs)}`;
}

/** Whether the command that held `name` with `token` ran on this host and has ended. */
export function hasEndedHere(store: Store, name: string, token: bigint | null): boolean {
  return lastRun(store, name, String(token)) !== undefined;
}

function lastRun(store: Store, name: string, token?: string): FinishedRun | undefined {
  const ids = idsOf(store);
  for (const suffix of ["", OLD]) {
    for (const line of linesOf(suffix).toReversed()) {
      // Undefined for a line that was cut off by a full disk.
      const run = parseJson(line) as (FinishedRun & { readonly store: string }) | undefined;
      if (run?.name === name && ids.includes(run.store) && (token === undefined || run.token === token)) return run;
    }
  }
  return undefined;
}

/**
 * The values of `store` that identify this store; the first is written. The id is the URL without its query and login.
 * For an ambiguous URL that can include part of a password, so a digest is written, and the plain id is only read from
 * older records.
 */
function idsOf({ url, shown, isLocal, isEmbedded }: Store): string[] {
  const id = isLocal ? shown : url.replace(/[?#].*$/s, "").replace(/^([a-z][a-z0-9+.-]*:(?:\/\/)?)?.*@/is, "$1***@");
  if (isEmbedded) return [resolve(id.replace(/^sqlite:(\/\/(?=\/))?/i, ""))];
  return id === shown ? [id] : [process.getBuiltinModule("node:crypto").hash("sha256", id), id];
}

function linesOf(suffix: string): string[] {
  try {
    return readFileSync(fileOfRuns() + suffix, "utf8").split("\n");
  } catch {
    return [];
  }
}

function fileOfRuns(): string {
  return join(stateDirectory(process.env), "holdfast", "runs.jsonl");
}
