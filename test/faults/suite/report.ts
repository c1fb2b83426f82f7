/** Formats results: a table, the details of a run, and internals/faults.md. */
import { COUNTED_CHECKS } from "./coverage.ts";
import { sum, type RunResult, verdictOf } from "./result.ts";
import type { PublishedRuns } from "./saved-runs.ts";

const right = (text: string | number): string => (typeof text === "number" ? text.toLocaleString("en-US") : text);
const FIRST_STRICT = COUNTED_CHECKS.indexOf("prompt-grant");

const COLUMNS: Readonly<Record<string, (result: RunResult) => string | number>> = {
  deployment: ({ engine }) => engine,
  scenario: ({ scenario }) => scenario,
  seed: ({ seed }) => String(seed),
  load: ({ load, slowdown }) => (slowdown === undefined ? load : `1/${slowdown}`),
  minutes: ({ minutes }) => minutes,
  verdict: verdictOf,
  faults: ({ faults }) => sum(faults),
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
export function coverageTable(results: readonly RunResult[], checks = COUNTED_CHECKS): string {
  const rows = results.flatMap(({ engine, scenario, seed, coverage }) => {
    if (coverage === undefined) return [];
    const counts = checks.map((check) => coverage[check]);
    return [
      [
        engine,
        scenario,
        String(seed),
        ...counts.map((each) => (each ? `${right(each.judged)} / ${right(each.waived)}` : "–")),
      ],
    ];
  });
  return markdown(["deployment", "scenario", "seed", ...checks], rows);
}

function markdown(head: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  const lines = [head, head.map((_, index) => (index < 2 ? "---" : "---:")), ...rows];
  return lines.map((line) => `| ${line.map(right).join(" | ")} |`).join("\n");
}

/** The faults of a run by kind, and all its violations. */
export function details(result: RunResult): string {
  const { probe } = result;
  const excuses = Object.entries(result.excused).map(
    ([fault, count]) => `${count} violations excused by "${fault}", which violates an assumption of this engine`,
  );
  return [
    `${result.engine} (${result.deployment}), ${result.scenario}, seed ${result.seed}: ${counted(result.faults) || "no faults"}`,
    `judged / waived: ${Object.entries(result.coverage ?? {})
      .map(([check, { judged, waived }]) => `${check} ${judged} / ${waived}`)
      .join(", ")}`,
    ...excuses,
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
    ...complaints.map((complaint) => `complaint: ${complaint}`),
    ...doubts,
    ...(sum(undecided) > 0 ? [`undecided, because a server was overloaded: ${counted(undecided)}`] : []),
    ...(sum(explainedByProbe) > 0 ? [`the probe's lateness explains ${counted(explainedByProbe)}`] : []),
  ];
}

/** Replaces the section "Results", which ends internals/faults.md. */
export function page(current: string, published: readonly PublishedRuns[]): string {
  return [
    `${current.slice(0, current.indexOf("## Results"))}## Results`,
    "A deployment or scenario without a row was not run on that commit. `faults.json` counts the faults by kind.",
    ...published.map(section),
  ].join("\n\n");
}

function section({ commit, runs }: PublishedRuns): string {
  const machines = [...new Set(runs.map(({ machine }) => machine))].join("; ");
  const notes = runs.flatMap((run) => {
    const flags = run.flags === "" ? [] : [`run with \`${run.flags}\``];
    const lines = [...flags, ...remarks(run).map((remark) => remark.split("\n")[0])];
    return lines.length === 0 ? [] : `- \`${run.engine}\`, \`${run.scenario}\`, seed ${run.seed}: ${lines.join("; ")}.`;
  });
  return [
    `### Commit ${commit.slice(0, 8)}`,
    `Every run of this commit, oldest first, on ${machines}.`,
    table(runs),
    notes.join("\n"),
    "The cases that each check [judged / waived](#coverage):",
    coverageTable(runs, COUNTED_CHECKS.slice(0, FIRST_STRICT)),
    coverageTable(runs, COUNTED_CHECKS.slice(FIRST_STRICT)),
  ].join("\n\n");
}
