/** S4: only the request itself ends its hold. */
import { followsEnclosingLoss, isUnrequestedLoss, type Operation } from "../operation.ts";
import type { Timeline } from "../timeline.ts";
import { describe, duration, type Violation } from "../violation.ts";

/** The tolerance for two consecutive clock readings of one process. */
const TOLERANCE_MS = 10;
/** Losses that were meant to happen: the lock was stolen or evicted, or ended by the holder's own options. */
const WANTED = new Set(["stolen", "evicted", "max-hold", "closed"]);

/** A lock that was lost before its deadline without a fault must have been released by another client. O(n log d). */
export function* ownership(
  operations: readonly Operation[],
  ofAllNames: readonly Operation[],
  disturbed: Timeline,
  recordsRevocations: boolean,
): Generator<Violation> {
  for (const operation of operations) {
    const { grantedAtMs, untilMs, lost, releasingAtMs, name } = operation;
    if (grantedAtMs === undefined || lost === undefined) continue;
    if (WANTED.has(lost.why) && !(recordsRevocations && isUnrequestedLoss(operation))) continue;
    if (followsEnclosingLoss(operation, ofAllNames)) continue;
    if (lost.atMs >= untilMs - TOLERANCE_MS || lost.atMs > (releasingAtMs ?? Infinity)) continue;
    if (disturbed.overlapping(grantedAtMs, lost.atMs) !== undefined) continue;
    const early = duration(untilMs - lost.atMs);
    const text = `${describe(operation)} of ${JSON.stringify(name)} was lost (${lost.why}) ${early} before its deadline`;
    yield { promise: "S4", text, operations: [operation], fromMs: grantedAtMs, toMs: lost.atMs };
  }
}
