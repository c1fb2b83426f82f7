/** A hold lasts as long as it should: through tolerated faults, for its minimum, and not past an eviction. */
import { exclusion } from "../checks/exclusion.ts";
import { followsEnclosingLoss, holdEndMs, isUnrequestedLoss, type Operation } from "../operation.ts";
import { describe, duration, type Violation } from "../violation.ts";
import { CLOCK_RATE, type Evidence } from "./evidence.ts";

/** Losses that the holder or another client asked for. */
const INTENDED = new Set(["stolen", "evicted", "max-hold", "closed"]);
/** The store rounds to milliseconds. */
const ROUNDING_MS = 2;

/** Reports a lost lock unless an outage, a pause or a stall within the last two leases explains it. */
export function* retention(evidence: Evidence, recordsRevocations: boolean): Generator<Violation<"retention">> {
  for (const operation of evidence.history.operations) {
    const { process, name, grantedAtMs = Infinity, lost, releasingAtMs = Infinity, killedAtMs = Infinity } = operation;
    const isIntended = operation.eviction !== undefined || (lost !== undefined && INTENDED.has(lost.why));
    if (isIntended && !(recordsRevocations && isUnrequestedLoss(operation))) continue;
    if (followsEnclosingLoss(operation, evidence.history.operations)) continue;
    const leaseMs = evidence.longestLeaseMs(operation);
    const isLost = lost !== undefined && lost.atMs <= Math.min(releasingAtMs, killedAtMs);
    const toMs = isLost ? lost.atMs : Math.min(releasingAtMs, killedAtMs, evidence.history.endMs);
    // A hold that ended before its first renewal shows little, so it is not counted.
    if (!isLost && toMs - grantedAtMs < leaseMs / 3) continue;
    const fromMs = toMs - 2 * leaseMs;
    const isExplained =
      evidence.hadOutage(operation, toMs) ||
      evidence.wasPaused(process, fromMs, toMs) ||
      evidence.wasStarved(operation, fromMs, toMs);
    if (evidence.tally.waives("retention", isExplained) || !isLost) continue;
    const text = `${describe(operation)} of ${JSON.stringify(name)} was lost (${lost.why}) although the engine tolerates every fault of that time`;
    yield { promise: "retention", text, operations: [operation], fromMs, toMs };
  }
}

/** Mutual exclusion, with every hold extended to the earliest time at which its minimum hold can have ended. */
export function* minHolds(operations: readonly Operation[], evidence: Evidence): Generator<Violation<"min-hold">> {
  if (!operations.some(({ minHoldMs = 0 }) => minHoldMs > 0)) return;
  const originals = new Map<Operation, Operation>();
  for (const operation of operations) {
    const { requestedAtMs, minHoldMs = 0, lost, eviction } = operation;
    const isKept = minHoldMs > 0 && lost === undefined && eviction === undefined;
    const keptUntilMs = isKept ? requestedAtMs + CLOCK_RATE * minHoldMs - ROUNDING_MS : -Infinity;
    const untilMs = Math.max(holdEndMs(operation), keptUntilMs);
    if (minHoldMs > 0 && operation.grantedAtMs !== undefined)
      evidence.tally.waives(
        "min-hold",
        !isKept || evidence.dataLosses.overlapping(requestedAtMs, untilMs) !== undefined,
      );
    originals.set({ ...operation, untilMs, releasingAtMs: undefined, killedAtMs: undefined }, operation);
  }
  for (const overlap of exclusion([...originals.keys()], evidence.dataLosses)) {
    const [kept, late] = overlap.operations.map((each) => originals.get(each));
    if (kept === undefined || late === undefined || holdEndMs(kept) > overlap.fromMs) continue;
    const text = `${describe(late)} of ${JSON.stringify(late.name)} was granted within the minimum hold of ${describe(kept)}`;
    yield { ...overlap, promise: "min-hold", text, operations: [kept, late] };
  }
}

/** Reports a running holder that still relied on its lock `evictionNoticeMs` after `evict` had resolved. */
export function* evictionNotices(evidence: Evidence): Generator<Violation<"eviction">> {
  const { evictionNoticeMs } = evidence.options;
  if (evictionNoticeMs === undefined) return;
  for (const operation of evidence.history.operations) {
    const { process, name, eviction, grantedAtMs = Infinity } = operation;
    if (eviction?.answer?.found !== true) continue;
    const fromMs = Math.max(eviction.answer.atMs, grantedAtMs);
    const toMs = Math.min(holdEndMs({ ...operation, eviction: undefined }), evidence.history.endMs);
    const isExplained =
      evidence.faults.overlapping(eviction.startedAtMs, toMs) !== undefined ||
      evidence.wasPaused(process, fromMs, toMs);
    if (evidence.tally.waives("eviction", isExplained)) continue;
    if (toMs <= fromMs || evidence.runningMs(fromMs, toMs) <= evictionNoticeMs) continue;
    const text = `${describe(operation)} of ${JSON.stringify(name)} was relied on for ${duration(toMs - fromMs)} after its eviction`;
    yield { promise: "eviction", text, operations: [operation], fromMs, toMs };
  }
}
