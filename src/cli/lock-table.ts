/** Locks as JSON and as a table. */
import type { LockInfo } from "../index.ts";
import { describeHolder } from "../runtime/errors.ts";
import { describeMs } from "./duration.ts";
import type { ListedLock } from "./listing.ts";
import type { OutputStyle } from "./output.ts";
import { printable } from "./shell-words.ts";
import { alignedLines, type Row } from "./table.ts";

/** Tokens are strings, because they can exceed the precision of a JSON number. Times are in ISO 8601. */
export function toJson(info: ListedLock, nowMs: number): Record<string, unknown> {
  const { name, mode, limit, weight = null, token, label, host, pid, clientId, sinceMs, remainingMs, inside } = info;
  return {
    name,
    state: info.state,
    mode,
    permits: mode === "shared" && limit !== Infinity ? limit : null,
    weight,
    token: token === null ? null : String(token),
    label,
    host,
    pid,
    clientId,
    since: new Date(sinceMs).toISOString(),
    leaseEnds: remainingMs === null ? null : new Date(nowMs + remainingMs).toISOString(),
    inside: inside === undefined ? null : { ...inside, token: String(inside.token) },
  };
}

const HEADER: Row = ["NAME", "STATE", "FOR", "MODE", "TOKEN", "WHO", "LEASE"];
/** TOKEN and LEASE are never shortened. */
const SHRINK_ORDER = [
  ["NAME", 24],
  ["INSIDE", 16],
  ["WHO", 10],
  ["NAME", 12],
  ["MODE", 0],
  ["FOR", 0],
  ["WHO", 0],
  ["INSIDE", 0],
  ["NAME", 4],
] as const;

/** Returns the lines of the table, or none if there are no locks. */
export async function tableOf(infos: readonly ListedLock[], nowMs: number, style: OutputStyle): Promise<string[]> {
  if (infos.length === 0) return [];
  const header = infos.some(({ inside }) => inside !== undefined) ? [...HEADER, "INSIDE"] : HEADER;
  return await alignedLines([header, ...infos.map((info) => cells(info, nowMs))], SHRINK_ORDER, style);
}

function cells(info: ListedLock, nowMs: number): Row {
  const { name, state, token, remainingMs, inside } = info;
  const lease = remainingMs === null ? "session" : describeMs(Math.max(0, remainingMs));
  const tokenText = token === null ? "-" : String(token);
  const who = printable(describeHolder(info));
  const outer = inside === undefined ? "-" : printable(inside.name) + (inside.isTruncated ? "…" : "");
  return [printable(name), state, ageOf(info, nowMs), modeOf(info), tokenText, who, lease, outer];
}

/** How long the request has been held or pending. */
export function ageOf({ sinceMs }: LockInfo, nowMs: number): string {
  return describeMs(Math.max(0, nowMs - sinceMs));
}

/** exclusive, shared, or the number of permits of a semaphore, preceded by a weight above 1. */
function modeOf({ mode, limit, weight = 1 }: LockInfo): string {
  if (mode === "exclusive" || limit === Infinity) return mode;
  if (weight > 1) return `${weight} of ${limit} permits`;
  return limit === 1 ? "1 permit" : `${limit} permits`;
}

/** The request's label, by default host and pid, as in "web-1:4711". */
export function holderOf({ label }: LockInfo): string {
  return printable(label);
}
