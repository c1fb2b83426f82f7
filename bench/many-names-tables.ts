/** The tables of the workload with many names. */
import { rounded, type Table } from "./harness.ts";
import type { ManyNamesContender, ManyNamesFigures, Scenario } from "./results.ts";

const COLUMNS: readonly (readonly [heading: string, figure: keyof ManyNamesFigures])[] = [
  ["Locks/s", "rate"],
  ["p99 added, ms", "p99AddedMs"],
  ["p99 wait, ms", "p99WaitMs"],
  ["Client CPU, µs", "clientCpuMicros"],
  ["Server CPU, µs", "serverCpuMicros"],
  ["Longest GC, ms", "longestGcMs"],
];
/** Waits are measured for the calls that begin within a round, so a round of full load must hold several per caller. */
const MIN_CALLS_PER_CALLER_PER_SECOND = 2;

/** Leaves out the waits if a contender's calls are too long for a round. */
function columnsOf({ callers = 0, contenders }: Scenario): typeof COLUMNS {
  const hasWaits = contenders.every(({ rate }) => rate >= callers * MIN_CALLS_PER_CALLER_PER_SECOND);
  return hasWaits ? COLUMNS : COLUMNS.filter(([, figure]) => !figure.startsWith("p99"));
}

export function namesTitle(names: number): string {
  return names === 0 ? "new names" : `${names.toLocaleString("en-US")} names`;
}

export function scenarioTitle({ processes, callers, names }: Omit<Scenario, "contenders">): string {
  if (callers !== undefined) return `${callers.toLocaleString("en-US")} callers, ${namesTitle(names)}`;
  return `${processes} ${processes === 1 ? "process" : "processes"}, ${namesTitle(names)}`;
}

/** Every figure of every contender, followed by Holdfast's ratios to those that are not Holdfast or its control. */
export function scenarioTable(scenario: Scenario): Table {
  const columns = columnsOf(scenario);
  const own = scenario.contenders.find(({ kind }) => kind === "holdfast");
  const ratiosTo = (other: ManyNamesContender): string[] =>
    columns.map(([, figure]) =>
      figure === "rate" ? other.rateRatio : ((own?.[figure] ?? NaN) / other[figure]).toFixed(2),
    );
  return [
    [scenarioTitle(scenario), ...columns.map(([heading]) => heading)],
    ...scenario.contenders.map((each) => [each.name, ...columns.map(([, figure]) => rounded(each[figure]))]),
    ...scenario.contenders
      .filter(({ kind }) => kind !== "holdfast" && kind !== "control")
      .map((other) => [`**Holdfast ÷ ${other.name}**`, ...ratiosTo(other)]),
  ];
}

/** One row per scenario. Each of the peers' figures is the best that any of them reached. */
export function summaryTable(groups: readonly (readonly [store: string, scenarios: readonly Scenario[]])[]): Table {
  const rows = groups.flatMap(([store, scenarios]) =>
    scenarios.map((scenario) => {
      const valuesOf = (kind: ManyNamesContender["kind"], figure: keyof ManyNamesFigures): number[] =>
        scenario.contenders.filter((each) => each.kind === kind).map((each) => each[figure]);
      const pair = (figure: keyof ManyNamesFigures, best: typeof Math.max): string[] =>
        [valuesOf("holdfast", figure), valuesOf("peer", figure)].map((values) => rounded(best(...values)));
      return [`${store}, ${scenarioTitle(scenario)}`, ...pair("rate", Math.max), ...pair("p99AddedMs", Math.min)];
    }),
  );
  return [
    ["Workload", "Holdfast, locks/s", "Best peer, locks/s", "Holdfast, p99 added, ms", "Best peer, p99 added, ms"],
    ...rows,
  ];
}
