/** Formats results: tables of runs, and the details of one. */
import { COUNTED_CHECKS } from "./coverage.ts";
import { sum, type RunResult, verdictOf } from "./result.ts";

const right = (text: string | number): string => (typeof text === "number" ? text.toLocaleString("en-US") : text);

const COLUMNS: Readonly<Record<string, (result: RunResult) => string | number>> = {
  deployment: ({ engine }) => engine,
  scenario: ({ scenario }) => scenario,
  seed: ({ seed }) => String(seed),
  load: ({ load, slowdown }) => (slowdown === undefined ? load : `1/${slowdown}`),
  minutes: ({ minutes }) => minutes,
  verdict: verdictOf,
  faults: ({ faults }) => sum(faults),
  losses: ({ firstGrants = [] }) => firstGrants.length,
  grants: ({ grants }) => grants,
  violations: ({ violations }) => counted(violations) || 0,
  complaints: ({ complaints }) => complaints.length,
  excused: ({ excused }) => sum(excused),
  discounted: ({ discountedPercent }) => (discountedPercent === undefined ? "–" : `${discountedPercent}%`),
  "requests per grant": ({ requestsPerGrant }) => requestsPerGrant ?? "–",
};

/** One row per run. */
export function table(results: readonly RunResult[]): string {
  const rows = results.map((result) => Object.values(COLUMNS).map((cell) => cell(result)));
  return markdown(Object.keys(COLUMNS), rows);
}

function counted(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts)
    .map(([kind, count]) => `${kind} ×${count}`)
    .join(", ");
}

/** For each run and check, "judged / waived". */
export function coverageTable(results: readonly RunResult[]): string {
  const rows = results.flatMap(({ engine, scenario, seed, coverage }) => {
    if (coverage === undefined) return [];
    const counts = COUNTED_CHECKS.map((check) => coverage[check]);
    return [
      [
        engine,
        scenario,
        String(seed),
        ...counts.map((each) => (each ? `${right(each.judged)} / ${right(each.waived)}` : "–")),
      ],
    ];
  });
  return markdown(["deployment", "scenario", "seed", ...COUNTED_CHECKS], rows);
}

function markdown(head: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  const lines = [head, head.map((_, index) => (index < 2 ? "---" : "---:")), ...rows];
  return lines.map((line) => `| ${line.map(right).join(" | ")} |`).join("\n");
}

/** The faults of a run by kind, and all its violations. */
export function details(result: RunResult): string {
  const { probe } = result;
  const excuses = Object.entries(result.excused).map(([excuse, count]) => `excused ×${count}: ${excuse}`);
  const firstGrants = [...Map.groupBy(result.firstGrants ?? [], ({ name }) => name)].map(
    ([name, all]) =>
      `first grant after ${name}: ${all.map(({ afterMs }) => (afterMs === undefined ? "none" : `${afterMs} ms`)).join(", ")}`,
  );
  return [
    `${result.engine} (${result.deployment}), ${result.scenario}, seed ${result.seed}: ${counted(result.faults) || "no faults"}`,
    `judged / waived: ${Object.entries(result.coverage ?? {})
      .map(([check, { judged, waived }]) => `${check} ${judged} / ${waived}`)
      .join(", ")}`,
    ...excuses,
    `losses: ${result.firstGrants?.length ?? 0}`,
    ...firstGrants,
    probe === undefined
      ? "no server was probed"
      : `the probe made ${probe.writes} writes to ${probe.servers} servers; ${probe.lateWrites} were late, and the slowest took ${probe.slowestMs} ms`,
    `verdict: ${verdictOf(result)}`,
    ...remarks(result),
    ...result.pictures.map((picture) => `\n${picture}`),
  ].join("\n");
}

function remarks({ undecided, explainedByProbe, complaints, doubts }: RunResult): string[] {
  return [
    ...complaints.map(({ text }) => `complaint: ${text}`),
    ...doubts.map(({ text }) => text),
    ...(sum(undecided) > 0 ? [`undecided, because a server was overloaded: ${counted(undecided)}`] : []),
    ...(sum(explainedByProbe) > 0 ? [`the probe's lateness explains ${counted(explainedByProbe)}`] : []),
  ];
}
