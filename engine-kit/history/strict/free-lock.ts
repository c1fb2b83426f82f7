/** A free lock is granted: promptly to a waiter, and at once to `tryAcquire`. */
import { present, replay, type Step } from "../checks/progress.ts";
import { pendingEndMs, type Operation, type Span, weightOf } from "../operation.ts";
import { Timeline } from "../timeline.ts";
import { describe, duration, type Violation } from "../violation.ts";
import type { Evidence } from "./evidence.ts";

/** Reports a name that nothing could have occupied, and that was granted to none of its waiters for `promptMs`. */
export function promptGrants(
  operations: readonly Operation[],
  reserved: readonly Span[],
  evidence: Evidence,
): Violation<"prompt-grant">[] {
  const { history, options } = evidence;
  const found: Violation<"prompt-grant">[] = [];
  const steps = operations.flatMap((operation) => stepsOf(operation, evidence));
  steps.sort((left, right) => left.atMs - right.atMs);
  const grants = operations.flatMap(({ grantedAtMs: atMs }) =>
    atMs === undefined ? [] : { fromMs: atMs, toMs: atMs },
  );
  const interruptions = new Timeline([...evidence.faults.allOverlapping(-Infinity, Infinity), ...reserved, ...grants]);
  replay(steps, history.endMs, (waiter, sinceMs, toMs, why) => {
    const idle = toMs - sinceMs > options.promptMs ? interruptions.longestCalm(sinceMs, toMs) : undefined;
    if (idle === undefined || evidence.runningMs(idle.fromMs, idle.toMs) <= options.promptMs) return;
    const text = `${JSON.stringify(waiter.name)} was not granted for ${duration(idle.toMs - idle.fromMs)} while ${waiter.process} waited and ${why}`;
    found.push({ promise: "prompt-grant", text, operations: [waiter], ...idle });
  });
  return found;
}

/** A request counts as a waiter while it could accept a grant, and as a holder whenever else the store may have it. */
function stepsOf(operation: Operation, evidence: Evidence): Step[] {
  const { endMs } = evidence.history;
  const { process, requestedAtMs, indirect = false, minHoldMs = 0 } = operation;
  // If a request is granted and expires during a long pause, the minimum hold of that grant continues after it.
  const absences = evidence.absencesOf(process).map((absence) => {
    const mayExpire = absence.toMs - absence.fromMs > (evidence.options.waiterLeaseMs ?? 0) / 2;
    return mayExpire ? { ...absence, toMs: absence.toMs + minHoldMs } : absence;
  });
  const waitEndMs = Math.min(pendingEndMs(operation), endMs);
  const waits = indirect ? [] : present(requestedAtMs, waitEndMs, absences);
  const steps: Step[] = [];
  const occupies = (fromMs: number, toMs: number): void => {
    if (toMs > fromMs)
      steps.push({ atMs: fromMs, what: "holds", operation }, { atMs: toMs, what: "leaves", operation });
  };
  let cursor = requestedAtMs;
  for (const [fromMs, toMs] of waits) {
    occupies(cursor, fromMs);
    steps.push({ atMs: fromMs, what: "waits", operation }, { atMs: toMs, what: "gives up", operation });
    cursor = toMs;
  }
  occupies(cursor, Math.min(evidence.goneAtMs(operation), endMs));
  return steps;
}

/** Reports a request refused as "busy" although every conflicting request had left the store before it was made. */
export function* visibleReleases(
  operations: readonly Operation[],
  reserved: Timeline<Span>,
  evidence: Evidence,
): Generator<Violation<"release">> {
  const refusals = operations.filter(({ refused, indirect }) => refused?.why === "busy" && indirect !== true);
  if (refusals.length === 0) return;
  const stays = new Timeline(
    operations.map((operation) => ({ operation, fromMs: operation.requestedAtMs, toMs: evidence.goneAtMs(operation) })),
  );
  for (const attempt of refusals) {
    const [fromMs, toMs] = [attempt.requestedAtMs, pendingEndMs(attempt)];
    if ((evidence.faults.overlapping(fromMs, toMs) ?? reserved.overlapping(fromMs, toMs)) !== undefined) continue;
    if (evidence.wasPaused(attempt.process, fromMs, toMs) || evidence.wasStarved(attempt, fromMs, toMs)) continue;
    if (mayHaveBlocked(attempt, stays.allOverlapping(fromMs, toMs))) continue;
    const last = operations.findLast(({ releasedAtMs = Infinity }) => releasedAtMs <= fromMs);
    const after = last === undefined ? "nothing had held it" : `${describe(last)} had been released`;
    const text = `${attempt.process} found ${JSON.stringify(attempt.name)} busy although ${after}`;
    yield { promise: "release", text, operations: last === undefined ? [attempt] : [attempt, last], fromMs, toMs };
  }
}

function mayHaveBlocked(attempt: Operation, others: Iterable<{ readonly operation: Operation }>): boolean {
  let limit = attempt.limit;
  let weight = weightOf(attempt);
  for (const { operation } of others) {
    if (operation === attempt) continue;
    limit = Math.min(limit, operation.limit);
    weight += weightOf(operation);
    if (weight > limit) return true;
  }
  return false;
}
