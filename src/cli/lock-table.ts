/** Locks as JSON and as a table. */
import type { LockInfo, QueryResult } from "../index.ts";
import { describeMs } from "./duration.ts";
import type { Look } from "./output.ts";
import { printable } from "./shell-words.ts";

/** By name; of one name the held ones first, then the pending ones in the order of the queue. */
export function inOrder({ held, pending }: QueryResult): LockInfo[] {
  const names = new Map<string, LockInfo[]>();
  for (const info of [...held, ...pending]) {
    const group = names.get(info.name);
    if (group === undefined) names.set(info.name, [info]);
    else group.push(info);
  }
  return [...names.entries()].sort(([left], [right]) => (left < right ? -1 : 1)).flatMap(([, infos]) => infos);
}

/** Tokens are strings, because they can exceed the precision of a JSON number. Times are in ISO 8601. */
export function toJson(info: LockInfo, nowMs: number): Record<string, unknown> {
  const { name, mode, limit, token, label, host, pid, clientId, sinceMs, remainingMs } = info;
  return {
    name,
    state: stateOf(info),
    mode,
    permits: mode === "shared" && limit !== Infinity ? limit : null,
    token: token === null ? null : String(token),
    label,
    host,
    pid,
    clientId,
    since: new Date(sinceMs).toISOString(),
    leaseEnds: remainingMs === null ? null : new Date(nowMs + remainingMs).toISOString(),
  };
}

const BOLD = "\x1b[1m";
const PLAIN = "\x1b[0m";
const GAP = "  ";

type Row = readonly string[];

const HEADER: Row = ["NAME", "STATE", "FOR", "MODE", "TOKEN", "WHO", "LEASE"];
/** How a table is narrowed: a column and its minimum width, where 0 hides it. TOKEN and LEASE are never shortened. */
const SHRINK_ORDER = [
  ["NAME", 24],
  ["WHO", 10],
  ["NAME", 12],
  ["MODE", 0],
  ["FOR", 0],
  ["WHO", 0],
  ["NAME", 4],
] as const;

/** The lines of the table; none without locks. */
export function tableOf(infos: readonly LockInfo[], nowMs: number, look: Look): string[] {
  return infos.length === 0 ? [] : alignedLines([HEADER, ...infos.map((info) => cells(info, nowMs))], look);
}

function alignedLines(rows: readonly Row[], { colour, columns = Infinity }: Look): string[] {
  const widths = fittedWidths(rows, columns);
  return rows.map((row, at) => {
    const fitted = [...widths].map(([title, width]) => padded(cut(row[HEADER.indexOf(title)] ?? "", width), width));
    const text = cut(fitted.join(GAP).trimEnd(), columns);
    return colour && at === 0 ? BOLD + text + PLAIN : text;
  });
}

/** The width of each visible column, by title. */
function fittedWidths(rows: readonly Row[], columns: number): Map<string, number> {
  const natural = (title: string): number =>
    rows.reduce((max, row) => Math.max(max, widthOf(row[HEADER.indexOf(title)] ?? "")), 0);
  const widths = new Map(HEADER.map((title) => [title, natural(title)]));
  const excess = (): number => [...widths.values()].reduce((sum, width) => sum + GAP.length + width) - columns;
  const resize = (title: string, min: number): void => {
    const width = widths.get(title);
    if (width !== undefined) widths.set(title, Math.min(natural(title), Math.max(min, width - excess())));
  };
  for (const [title, min] of SHRINK_ORDER) {
    if (excess() <= 0) break;
    if (min === 0) widths.delete(title);
    else resize(title, min);
  }
  // A hidden column may have freed more space than was needed.
  if (excess() < 0) for (const title of ["NAME", "WHO"]) resize(title, 1);
  return widths;
}

function cells(info: LockInfo, nowMs: number): Row {
  const { name, token, label, host, pid, remainingMs } = info;
  const lease = remainingMs === null ? "session" : describeMs(Math.max(0, remainingMs));
  const tokenText = token === null ? "-" : String(token);
  const who = label.startsWith(`${host}:`) ? label : `${label} (${host}:${pid})`;
  return [printable(name), stateOf(info), ageOf(info, nowMs), modeOf(info), tokenText, printable(who), lease];
}

/** How long the request has been held or pending. */
export function ageOf({ sinceMs }: LockInfo, nowMs: number): string {
  return describeMs(Math.max(0, nowMs - sinceMs));
}

/** "kept": the run has ended, and --at-least or --once keeps the name taken; or it was evicted, and has time to stop. */
function stateOf({ token, isReleased }: LockInfo): "pending" | "held" | "kept" {
  if (token === null) return "pending";
  return isReleased ? "kept" : "held";
}

/** exclusive, shared, or the number of permits of a semaphore. */
function modeOf({ mode, limit }: LockInfo): string {
  if (mode === "exclusive" || limit === Infinity) return mode;
  return limit === 1 ? "1 permit" : `${limit} permits`;
}

/** Its label: "web-1:4711" unless it was given one. */
export function holderOf({ label }: LockInfo): string {
  return printable(label);
}

/** Uses whole seconds, because the times are not more accurate than that. */
export function isoTime(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, "Z");
}

/** At most `columns` of a terminal wide. */
export function cut(text: string, columns: number = Infinity): string {
  if (widthOf(text) <= columns) return text;
  let start = "";
  let width = 0;
  for (const character of text) {
    width += widthOf(character);
    if (width >= columns) break;
    start += character;
  }
  return `${start}…`;
}

function padded(cell: string, width: number): string {
  return cell + " ".repeat(Math.max(0, width - widthOf(cell)));
}

const EAST_ASIAN_OR_EMOJI =
  /[\p{Emoji_Presentation}\p{Script=Han}\p{Script=Hangul}\p{Script=Hiragana}\p{Script=Katakana}\u3000-\u303f\uff01-\uff60]/gu;

/** The width in terminal columns: two for East Asian characters and emoji, zero for combining marks. */
function widthOf(text: string): number {
  if (/^[ -~]*$/.test(text)) return text.length;
  const sameWidth = text.replaceAll(/\p{Mark}/gu, "").replaceAll(EAST_ASIAN_OR_EMOJI, "  ");
  return sameWidth.replaceAll(/[^]/gu, " ").length;
}
