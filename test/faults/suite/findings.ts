/** Checks the history of a run, and measures how much of it the time bounds had to discount. */
import {
  type Check,
  checkHistory,
  countByPromise,
  type Coverage,
  type HistoryEvent,
  type HistoryReport,
  type Violation,
} from "../../../engine-kit/history/index.ts";
import { groupBy, type History, type Span } from "../../../engine-kit/history/operation.ts";
import { Timeline } from "../../../engine-kit/history/timeline.ts";
import type { Deployment, Scenario } from "./deployment.ts";
import { PROBE } from "./probe/probe.ts";
import { livenessBoundMs } from "./quiet-periods.ts";
import type { Recoveries } from "./recoveries.ts";
import type { RunResult } from "./result.ts";

export const MAX_WAITER_LEASE_MS = 10_000;
/** Less than half of the 3.3 s between a waiter's keep-alives, and three times the longest polling interval. */
const PROMPT_MS = 1_500;
/** A holder that cannot be notified polls twice a second. */
const EVICTION_NOTICE_MS = 2_500;
const EXAMPLES_PER_KIND = 2;
/** These checks have no time bound and ignore stalls. */
export const SAFETY_CHECKS: readonly string[] = ["S1", "S2", "S3", "S4", "min-hold", "job-once"] satisfies Check[];
/** A slow server can violate these. */
const TIMED_CHECKS: readonly Check[] = [
  "L1",
  "order",
  "process-order",
  "prompt-grant",
  "retention",
  "availability",
  "eviction",
];
/** A server whose probe is late for more than this share of the time is overloaded. */
const OVERLOADED_SHARE = 1 / 4;
/** A request can fail because a command that it joined has timed out, which by default takes this long. */
const MIN_OVERLOAD_WINDOW_MS = 5_000;

export interface CheckedRun {
  readonly deployment: Pick<Deployment, "ttlMs" | "roundingMs" | "minHoldLagMs" | "traits">;
  readonly scenario: Scenario;
  readonly quietPeriods: readonly Span[];
  readonly recoveries?: Recoveries;
}

type Findings = Pick<
  RunResult,
  | "requests"
  | "grants"
  | "writes"
  | "violations"
  | "undecided"
  | "explainedByProbe"
  | "coverage"
  | "excused"
  | "pictures"
>;

export function isChecked(check: string, scenario: Scenario): boolean {
  return scenario !== "saturation" || SAFETY_CHECKS.includes(check);
}

export function findingsOf(events: readonly HistoryEvent[], run: CheckedRun): Findings {
  const report = reportOn(events, run);
  const lateWrites = new Timeline<Span>(
    events.flatMap((event) =>
      event.kind === "stalled" && event.process === PROBE ? { fromMs: event.fromMs, toMs: event.atMs } : [],
    ),
  );
  const { decided = [], undecided = [] } = Object.groupBy(report.violations, (violation) =>
    isUndecided(violation, lateWrites) ? "undecided" : "decided",
  );
  const excused: Record<string, number> = {};
  // A limit that was reached is listed even if no overlap needed it.
  for (const event of events) if (event.kind === "disturbed" && event.breaksExclusion) excused[`S1: ${event.what}`] = 0;
  for (const { promise, excuse } of report.excused) {
    const key = `${promise}: ${excuse}`;
    excused[key] = (excused[key] ?? 0) + 1;
  }
  const { requests, grants, writes, coverage = {} } = report;
  return {
    requests,
    grants,
    writes,
    violations: countByPromise(decided),
    undecided: countByPromise(undecided),
    explainedByProbe: explainedByProbe(events, run, countByPromise(report.violations)),
    coverage: coverageIn(run.scenario, coverage),
    excused,
    pictures: [...groupBy(decided.length > 0 ? decided : undecided, ({ promise }) => promise).values()].flatMap(
      (kind) => kind.slice(0, EXAMPLES_PER_KIND).map(report.draw),
    ),
  };
}

function coverageIn(scenario: Scenario, coverage: Coverage): Coverage {
  const checked = Object.fromEntries(Object.entries(coverage).filter(([check]) => isChecked(check, scenario)));
  if (scenario !== "blocked-loops") return checked;
  // The history's check waives every hold near a blocked loop, but `needlessLosses` judges those too.
  const { judged = 0, waived = 0 } = coverage.retention ?? {};
  return { ...checked, retention: { judged: judged + waived, waived: 0 } };
}

/**
 * The probe only samples, and a grant takes several writes, so the discount understates a sustained overload. A delay
 * that remains during one may be the server's or Holdfast's.
 */
function isUndecided({ promise, fromMs, toMs }: Violation<Check>, lateWrites: Timeline<Span>): boolean {
  const windowMs = Math.max(toMs - fromMs, MIN_OVERLOAD_WINDOW_MS);
  return TIMED_CHECKS.includes(promise) && lateWrites.coveredMs(toMs - windowMs, toMs) > OVERLOADED_SHARE * windowMs;
}

/** The percentage of `period` in which anything stalled. Time within faults is left out: no time bound counts it. */
export function discountedPercent(
  { stalls, disturbances }: Pick<History, "stalls" | "disturbances">,
  { fromMs, toMs }: Span,
): number {
  const faults = disturbances.filter(({ impact }) => impact !== "none");
  const faultMs = new Timeline(faults).coveredMs(fromMs, toMs);
  const stalledMs = new Timeline<Span>([...faults, ...stalls]).coveredMs(fromMs, toMs) - faultMs;
  return Math.abs(Math.round((100 * stalledMs) / Math.max(1, toMs - fromMs - faultMs)));
}

/** The additional violations that the history would have without the probe's stalls. */
function explainedByProbe(
  events: readonly HistoryEvent[],
  run: CheckedRun,
  remaining: RunResult["violations"],
): RunResult["violations"] {
  const withoutProbe = events.filter(({ process }) => process !== PROBE);
  if (withoutProbe.length === events.length) return {};
  const counts = Object.entries(countByPromise(reportOn(withoutProbe, run).violations));
  const differences = counts.map(([check, count]) => [check, count - (remaining[check as Check] ?? 0)] as const);
  return Object.fromEntries(differences.filter(([, count]) => count > 0));
}

function reportOn(events: readonly HistoryEvent[], run: CheckedRun): HistoryReport<Check> {
  const { deployment, scenario, quietPeriods, recoveries } = run;
  const { ttlMs, roundingMs, minHoldLagMs, traits } = deployment;
  const report = checkHistory(events, {
    passesOnWithinMs: livenessBoundMs(deployment),
    fifoPeriods: traits.fair ? quietPeriods : [],
    complete: true,
    recordsRevocations: true,
    coverage: true,
    strict: {
      leaseMs: ttlMs,
      waiterLeaseMs: traits.lease === "lease" && traits.fair ? Math.min(ttlMs, MAX_WAITER_LEASE_MS) : undefined,
      faultsRestartLeases: traits.lease === "session",
      survivesShortOutages: scenario === "long-leases" || scenario === "recovery",
      expiryLagMs: roundingMs,
      minHoldLagMs,
      promptMs: PROMPT_MS,
      processOrder: traits.fair,
      queueOrder: traits.fair,
      evictionNoticeMs: EVICTION_NOTICE_MS,
    },
  });
  const checked = report.violations
    .filter(({ promise }) => isChecked(promise, scenario))
    .map((violation) => ({ ...violation, excuse: recoveries?.limitOf(violation) }));
  const { excused = [], violations = [] } = Object.groupBy(checked, ({ excuse }) =>
    excuse === undefined ? "violations" : "excused",
  );
  return { ...report, violations, excused: [...report.excused, ...excused] };
}
