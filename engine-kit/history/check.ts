/** Checks a history for S1 to S4, L1 (progress), L5 (every request settles) and FIFO order, in O(n log n). */
import { assemble } from "./assemble.ts";
import { exclusion } from "./checks/exclusion.ts";
import { order } from "./checks/order.ts";
import { ownership } from "./checks/ownership.ts";
import { progress, settled } from "./checks/progress.ts";
import { type Period, starvation } from "./checks/starvation.ts";
import { tokens } from "./checks/tokens.ts";
import { writes } from "./checks/writes.ts";
import { countSweeps, type Coverage, Tally } from "./coverage.ts";
import { draw } from "./drawing.ts";
import type { AnyEvent } from "./event.ts";
import { groupBy, groupsAsMutexes, type History } from "./operation.ts";
import { strictViolations } from "./strict/check.ts";
import type { StrictOptions } from "./strict/evidence.ts";
import { Timeline } from "./timeline.ts";
import type { Check, Judged, Violation } from "./violation.ts";

export interface HistoryOptions {
  /** How long a lock may stay free while a request waits, in milliseconds without a fault. Default: L1 is not checked. */
  readonly passesOnWithinMs?: number | undefined;
  /**
   * For FIFO engines: the periods in which a waiter must not be overtaken repeatedly for longer than `passesOnWithinMs`.
   * Default: none.
   */
  readonly fifoPeriods?: readonly Period[] | undefined;
  /** Whether every request and release must have settled by the end. Default: false. */
  readonly complete?: boolean | undefined;
  /** Whether the history records every eviction and steal, so that a loss with either reason needs one. Default: false. */
  readonly recordsRevocations?: boolean | undefined;
  /** Whether the report includes `coverage`. Default: false. */
  readonly coverage?: boolean | undefined;
}

export interface HistoryReport<Kind extends Check = Judged> {
  /** The violations, in time order. */
  readonly violations: readonly Violation<Kind>[];
  /** Overlaps during a fault with `breaksExclusion`, and the minimum holds and job records that one with `losesData` deleted. */
  readonly excused: readonly Violation<Kind>[];
  readonly requests: number;
  readonly grants: number;
  readonly writes: number;
  /** How many cases each check judged and waived, if the option `coverage` is set. */
  readonly coverage?: Coverage | undefined;
  /** Renders a violation as a text timeline. */
  readonly draw: (violation: Violation<Kind>) => string;
}

/** Checks `events`, which must be in time order, as `readHistory` returns them. `strict` adds the checks of `StrictCheck`. */
export function checkHistory(
  events: readonly AnyEvent[],
  options: HistoryOptions & { readonly strict: StrictOptions },
): HistoryReport<Check>;
export function checkHistory(events: readonly AnyEvent[], options?: HistoryOptions): HistoryReport;
export function checkHistory(
  events: readonly AnyEvent[],
  options: HistoryOptions & { readonly strict?: StrictOptions } = {},
): HistoryReport<Check> | HistoryReport {
  const history = assemble(events);
  const tally = new Tally();
  const { recordsRevocations = false } = options;
  const strict =
    options.strict === undefined ? [] : strictViolations(history, options.strict, recordsRevocations, tally);
  const found = [...judge(history, options, tally), ...strict].sort((left, right) => left.fromMs - right.fromMs);
  return {
    violations: found.filter(({ excuse }) => excuse === undefined),
    excused: found.filter(({ excuse }) => excuse !== undefined),
    requests: history.operations.length,
    grants: history.operations.filter(({ grantedAtMs }) => grantedAtMs !== undefined).length,
    writes: history.writes.length,
    ...(options.coverage === true ? { coverage: tally.counts } : {}),
    draw: (violation: Violation<Check>) => draw(history, violation),
  };
}

function* judge(
  history: History,
  { passesOnWithinMs, fifoPeriods = [], complete = false, recordsRevocations = false }: HistoryOptions,
  tally: Tally,
): Generator<Violation> {
  const disturbed = new Timeline(history.disturbances.filter(({ impact }) => impact !== "none"));
  const broken = new Timeline(history.disturbances.filter(({ breaksExclusion }) => breaksExclusion));
  const stalls = new Timeline(history.stalls);
  for (const operations of groupBy(history.operations, ({ name }) => name).values()) {
    yield* exclusion(operations, broken);
    yield* tokens(operations, broken);
    yield* ownership(operations, history.operations, disturbed, recordsRevocations);
    yield* order(operations);
    if (passesOnWithinMs === undefined) continue;
    yield* progress(operations, history, disturbed, passesOnWithinMs, stalls);
    for (const period of fifoPeriods) yield* starvation(operations, history, period, passesOnWithinMs);
  }
  if (passesOnWithinMs !== undefined)
    for (const group of groupsAsMutexes(history.operations))
      yield* progress(group, history, disturbed, passesOnWithinMs, stalls);
  countSweeps(history, { disturbed, broken }, { progress: passesOnWithinMs !== undefined, settled: complete }, tally);
  yield* writes(history);
  if (complete) yield* settled(history);
}

/** Counts the violations of each guarantee. */
export function countByPromise<Kind extends Check = Judged>(
  violations: readonly Violation<Kind>[],
): Partial<Record<Kind, number>> {
  const counts: Partial<Record<Kind, number>> = {};
  for (const { promise } of violations) counts[promise] = (counts[promise] ?? 0) + 1;
  return counts;
}
