/** The README's chart of the hot lock: the distribution of each contender's waits on a logarithmic axis, and its throughput. */
import { chart, colorOf, type Column, heading, MARGIN, MUTED, text, TOP, WIDTH } from "./chart.ts";
import { rounded } from "./harness.ts";
import type { Contender } from "./results.ts";

const ROW_HEIGHT = 38;
const [LEFT, RIGHT] = [22, 340];
const TICKS_MS = [1, 10, 100, 1_000, 10_000];
const COLUMNS: readonly Column<Contender>[] = [
  [244, ["p99,", "ms"], ({ waitMs }) => waitMs.p99],
  [293, ["Grants", "per s"], ({ rate }) => rate],
  [WIDTH - MARGIN, ["Handoffs", "per s"], ({ changeRate }) => changeRate],
];

const xOf = (ms: number): number => Math.round(LEFT + ((RIGHT - LEFT) * Math.min(4, Math.max(0, Math.log10(ms)))) / 4);

function row(contender: Contender, y: number): string[] {
  const { p10, p50, p90, p99, max } = contender.waitMs;
  const color = colorOf(contender.kind);
  const bar = (fromMs: number, toMs: number, width: number): string =>
    `<path d="M${xOf(fromMs) - 1} ${y}H${xOf(toMs) + 1}" stroke="${color}" stroke-width="${width}"/>`;
  return [
    `<path d="M${LEFT} ${y}H${RIGHT}${TICKS_MS.map((ms) => `M${xOf(ms)} ${y - 6}v12`).join("")}" stroke="#d1d9e0"/>`,
    text(MARGIN, y - 11, contender.name),
    bar(p10, p90, 12),
    bar(p90, p99, 5),
    bar(p99, max, 1),
    `<circle cx="${xOf(p50)}" cy="${y}" r="3" fill="#fff" stroke="${color}"/>`,
    ...COLUMNS.map(([x, , figure]) => text(x, y - 11, rounded(figure(contender)), 'text-anchor="end"')),
  ];
}

function axis(y: number): string[] {
  return TICKS_MS.map((ms) =>
    text(xOf(ms), y, ms < 1_000 ? `${ms} ms` : `${ms / 1_000} s`, `text-anchor="middle" fill="${MUTED}"`),
  );
}

export function waitChart(groups: readonly (readonly [title: string, contenders: readonly Contender[]])[]): string {
  let y = TOP;
  const rows = groups.flatMap(([title, contenders]) => [
    ...heading(title, COLUMNS, (y += ROW_HEIGHT)),
    ...contenders.filter(({ kind }) => kind !== "control").flatMap((each) => row(each, (y += ROW_HEIGHT))),
    ...axis((y += 22)),
  ]);
  const legend = [
    "Dot: median wait. Box: 10th to 90th percentile.",
    "Bar: up to the 99th. Line: up to the longest wait.",
  ];
  return chart("Hot lock: eight processes, one name", legend, rows, y);
}
