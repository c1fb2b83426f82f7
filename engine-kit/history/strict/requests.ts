/** Requests succeed while the engine works, in the order that a process made them. Jobs run once, and candidates persist. */
import { groupBy, pendingEndMs, type Operation, type Span } from "../operation.ts";
import type { Timeline } from "../timeline.ts";
import { describe, type Violation } from "../violation.ts";
import type { Evidence } from "./evidence.ts";

/** Reports a request that failed with an error of the engine although no fault could have caused it. */
export function* availability(evidence: Evidence): Generator<Violation<"availability">> {
  for (const operation of evidence.history.operations) {
    const { process, name, requestedAtMs: fromMs, refused } = operation;
    const toMs = Math.min(pendingEndMs(operation), evidence.history.endMs);
    const isExplained =
      !evidence.isUndisturbed(operation, evidence.exposedFromMs(operation), toMs) || evidence.gaveUpEarly(operation);
    if (evidence.tally.waives("availability", isExplained)) continue;
    if (!evidence.failed(operation)) continue;
    const text = `${process}'s request for ${JSON.stringify(name)} failed with ${refused?.why} while the engine was required to work`;
    yield { promise: "availability", text, operations: [operation], fromMs, toMs };
  }
}

/** Reports a request that was granted before an earlier, conflicting request of the same process. */
export function* processOrder(
  operations: readonly Operation[],
  evictions: Timeline<Span>,
  evidence: Evidence,
): Generator<Violation<"process-order">> {
  const direct = operations.filter(({ grantedAtMs, indirect }) => grantedAtMs !== undefined && indirect !== true);
  for (const requests of groupBy(direct, ({ process }) => process).values()) {
    let last: Operation | undefined;
    let lastExclusive: Operation | undefined;
    for (const request of requests) {
      const ahead = request.mode === "exclusive" ? last : lastExclusive;
      last = grantedLater(last, request);
      if (request.mode === "exclusive") lastExclusive = grantedLater(lastExclusive, request);
      if (ahead === undefined || pendingEndMs(ahead) < request.requestedAtMs) continue;
      const [fromMs, toMs] = [ahead.requestedAtMs, pendingEndMs(ahead)];
      const isExplained =
        !evidence.isUndisturbed(ahead, fromMs, toMs) || evictions.overlapping(fromMs, toMs) !== undefined;
      if (evidence.tally.waives("process-order", isExplained) || toMs <= pendingEndMs(request)) continue;
      const text = `${describe(request)} of ${JSON.stringify(request.name)} overtook an earlier request of the same process`;
      yield { promise: "process-order", text, operations: [ahead, request], fromMs, toMs };
    }
  }
}

export function* jobRuns({ history, dataLosses, tally }: Evidence): Generator<Violation<"job-once">> {
  for (const [first, second] of groupBy(history.jobRuns, ({ job, period }) => `${period} ${job}`).values()) {
    if (first === undefined) continue;
    const [fromMs, toMs] = [first.atMs, (second ?? first).atMs];
    tally.waives("job-once", dataLosses.overlapping(fromMs, toMs) !== undefined);
    if (second === undefined) continue;
    const text = `job ${JSON.stringify(first.job)} ran for period ${first.period} in ${first.process} and again in ${second.process}`;
    yield {
      promise: "job-once",
      text,
      operations: [],
      fromMs,
      toMs,
      excuse: dataLosses.overlapping(fromMs, toMs)?.what,
    };
  }
}

export function* campaigns({ history }: Evidence): Generator<Violation<"campaign">> {
  for (const { process, name, why, atMs } of history.abandoned) {
    const text = `${process} stopped campaigning for ${JSON.stringify(name)}: ${why}`;
    yield { promise: "campaign", text, operations: [], fromMs: atMs, toMs: atMs };
  }
}

function grantedLater(left: Operation | undefined, right: Operation): Operation {
  return left === undefined || pendingEndMs(right) > pendingEndMs(left) ? right : left;
}
