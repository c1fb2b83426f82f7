/** L1: a free lock is granted in time, and no permit is lost. L5: every request settles. */
import {
  groupBy,
  holdEndMs,
  pendingEndMs,
  type Absence,
  type History,
  type Operation,
  type Stall,
} from "../operation.ts";
import { Timeline } from "../timeline.ts";
import { duration, type Violation } from "../violation.ts";
import { type Judge, Room } from "./room.ts";

export interface Step {
  readonly atMs: number;
  readonly what: "waits" | "gives up" | "holds" | "leaves";
  readonly operation: Operation;
}

/**
 * Reports a request that waits for an available lock for longer than `withinMs` without faults or `stalls`. The queue
 * order is not observable, so a lock counts as available only if it would be in every order. O(n log n).
 */
export function* progress(
  operations: readonly Operation[],
  { absences, endMs }: Pick<History, "absences" | "endMs">,
  disturbed: Timeline,
  withinMs: number,
  stalls: Timeline<Stall> = new Timeline<Stall>([]),
): Generator<Violation> {
  const late: Violation[] = [];
  const judge = (waiter: Operation, sinceMs: number, toMs: number, why: string): void => {
    const calm = toMs - sinceMs > withinMs ? disturbed.longestCalm(sinceMs, toMs) : undefined;
    if (calm === undefined) return;
    const affects = ({ isLocal, process }: Stall): boolean => !isLocal || process === waiter.process;
    if (calm.toMs - calm.fromMs - stalls.coveredMs(calm.fromMs, calm.toMs, affects) <= withinMs) return;
    const text = `${waiter.process} waited for ${JSON.stringify(waiter.name)} for ${duration(calm.toMs - calm.fromMs)} although it was available: ${why}`;
    late.push({ promise: "L1", text, operations: [waiter], ...calm });
  };
  replay(steps(operations, absences, endMs), endMs, judge);
  yield* late;
}

/** Calls `judge` for every interval in which a request waited for an available lock. `all` must be in time order. */
export function replay(all: readonly Step[], endMs: number, judge: Judge): void {
  const room = new Room();
  for (let index = 0; index < all.length;) {
    const atMs = all[index]?.atMs ?? endMs;
    for (; all[index]?.atMs === atMs; index++) apply(room, all[index]);
    room.turn(atMs, judge);
  }
  room.end(endMs, judge);
}

function apply(room: Room, step: Step | undefined): void {
  if (step === undefined) return;
  const { what, operation } = step;
  if (what === "waits") room.wait(operation);
  else if (what === "gives up") room.stopWaiting(operation);
  else if (what === "holds") room.hold(operation);
  else room.leave(operation);
}

function steps(operations: readonly Operation[], absences: readonly Absence[], endMs: number): Step[] {
  const away = groupBy(absences, ({ process }) => process);
  const all: Step[] = [];
  for (const operation of operations) {
    const pendingMs = operation.indirect === true ? -Infinity : Math.min(pendingEndMs(operation), endMs);
    for (const [fromMs, toMs] of present(operation.requestedAtMs, pendingMs, away.get(operation.process) ?? [])) {
      all.push({ atMs: fromMs, what: "waits", operation }, { atMs: toMs, what: "gives up", operation });
    }
    const { grantedAtMs } = operation;
    const leftMs = holdEndMs(operation);
    if (grantedAtMs === undefined || leftMs <= grantedAtMs) continue;
    all.push({ atMs: grantedAtMs, what: "holds", operation });
    if (leftMs <= endMs) all.push({ atMs: leftMs, what: "leaves", operation });
  }
  return all.sort((left, right) => left.atMs - right.atMs);
}

/** [fromMs, toMs] without the time during which its process did not run. */
export function present(fromMs: number, toMs: number, absences: readonly Absence[]): [number, number][] {
  const spans: [number, number][] = [];
  let cursor = fromMs;
  for (const absence of absences) {
    if (absence.toMs <= cursor) continue;
    if (absence.fromMs >= toMs) break;
    if (absence.fromMs > cursor) spans.push([cursor, absence.fromMs]);
    cursor = absence.toMs;
  }
  if (cursor < toMs) spans.push([cursor, toMs]);
  return spans;
}

/** Reports requests and releases that never settled although their process survived. */
export function* settled({ operations, absences, endMs }: History): Generator<Violation> {
  const away = new Set(absences.filter(({ toMs }) => toMs === Infinity).map(({ process }) => process));
  for (const operation of operations) {
    const { process, name, killedAtMs, releasingAtMs, releasedAtMs, requestedAtMs: fromMs } = operation;
    if (killedAtMs !== undefined || away.has(process)) continue;
    const waits = pendingEndMs(operation) === Infinity;
    if (!waits && (releasingAtMs === undefined || releasedAtMs !== undefined)) continue;
    const text = `${process}'s ${waits ? "request for" : "release of"} ${JSON.stringify(name)} never settled`;
    yield { promise: "L5", text, operations: [operation], fromMs, toMs: endMs };
  }
}
