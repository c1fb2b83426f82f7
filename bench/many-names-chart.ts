/** The README's chart of the workload with many names: the throughput of each contender in one process. */
import { chart, colorOf, type Column, heading, MARGIN, text, TOP, WIDTH } from "./chart.ts";
import { rounded } from "./harness.ts";
import { namesTitle } from "./many-names-tables.ts";
import type { ManyNamesContender, Scenario } from "./results.ts";

const HEADING_HEIGHT = 38;
const ROW_HEIGHT = 34;
const COLUMNS: readonly Column<ManyNamesContender>[] = [
  [294, ["Locks", "per s"], ({ rate }) => rate],
  [WIDTH - MARGIN, ["p99, ms", "added"], ({ p99AddedMs }) => p99AddedMs],
];

function row(contender: ManyNamesContender, highestRate: number, y: number): string[] {
  const length = Math.round(((WIDTH - 2 * MARGIN) * contender.rate) / highestRate);
  return [
    text(MARGIN, y - 10, contender.name),
    `<path d="M${MARGIN} ${y}h${length}" stroke="${colorOf(contender.kind)}" stroke-width="10"/>`,
    ...COLUMNS.map(([x, , figure]) => text(x, y - 10, rounded(figure(contender)), 'text-anchor="end"')),
  ];
}

export function manyNamesChart(groups: readonly (readonly [store: string, scenarios: readonly Scenario[]])[]): string {
  let y = TOP;
  const elements = groups.flatMap(([store, scenarios]) => {
    const shown = scenarios.filter(({ processes }) => processes === 1);
    const highestRate = Math.max(...shown.flatMap(({ contenders }) => contenders.map(({ rate }) => rate)));
    return shown.flatMap(({ names, contenders }) => [
      ...heading(`${store}, ${namesTitle(names)}`, COLUMNS, (y += HEADING_HEIGHT)),
      ...contenders
        .filter(({ kind }) => kind !== "control")
        .flatMap((each) => row(each, highestRate, (y += ROW_HEIGHT))),
    ]);
  });
  const legend = [
    "Bar: throughput, on one scale per store. Longer is better.",
    "Added: the time to acquire and release the lock.",
  ];
  return chart("Many names: 64 callers in one process", legend, elements, y);
}
