/** What the result of a run means for a release. It blocks on the guarantees, not on the bounds that the suite adds. */
import type { Check } from "../../../engine-kit/history/index.ts";
import type { Finding } from "../../../scripts/release/findings.ts";
import type { Scenario } from "./deployment.ts";
import { sum, verdictOf, type Complaint, type RunResult } from "./result.ts";

const VIOLATIONS: Readonly<Record<Check, Finding["kind"]>> = {
  S1: "failed",
  S2: "failed",
  S3: "failed",
  S4: "failed",
  "min-hold": "failed",
  "job-once": "failed",
  // Wrong results, which no delay explains.
  L5: "failed",
  release: "failed",
  reads: "failed",
  campaign: "failed",
  // Recovery is guaranteed, but its timeout is the suite's.
  L1: "inconclusive",
  // With leases of a few seconds, a busy machine can violate these.
  retention: "note",
  availability: "note",
  // Their bounds are the suite's. The conformance cases and the simulation decide on order and promptness.
  order: "note",
  "process-order": "note",
  "prompt-grant": "note",
  eviction: "note",
};

/** These use the default lease and timeouts, so a busy machine does not explain a lost lock or a failed request. */
const DEFAULT_LEASE_SCENARIOS: readonly Scenario[] = ["maintenance", "recovery"];
const FINAL_WITH_DEFAULT_LEASE: readonly string[] = ["retention", "availability"] satisfies Check[];

const COMPLAINTS: Readonly<Record<Complaint["kind"], Finding["kind"]>> = {
  error: "failed",
  unfinished: "inconclusive",
  leak: "note",
  traffic: "note",
};

export function releaseFindings(result: RunResult): Finding[] {
  const { engine, scenario, seed, violations, undecided, excused, complaints, doubts, grants, faults } = result;
  const judged = result.coverage?.S1?.judged ?? 0;
  const totals = `${sum(faults)} faults, ${grants} grants, ${judged} judged for mutual exclusion`;
  const findings = [
    ...Object.entries(violations).map(([check, count]) => [kindOf(check, scenario), `${check} ×${count}`]),
    ...complaints.map(({ kind, text }) => [COMPLAINTS[kind], text]),
    ...doubts.map(({ about, text }) =>
      about === "safety" ? ["inconclusive", text] : ["note", `inconclusive about time bounds: ${text}`],
    ),
    ...Object.entries(undecided).map(([check, count]) => ["note", `${check} ×${count} on an overloaded server`]),
    ...Object.entries(excused).flatMap(([excuse, count]) =>
      count > 0 ? [["note", `excused ×${count}: ${excuse}`]] : [],
    ),
    ["summary", `${totals}; with all of the suite's bounds: ${verdictOf(result)}`],
  ] as [Finding["kind"], string][];
  return findings.map(([kind, text]) => ({ kind, text: `${engine} ${scenario}, seed ${seed}: ${text}` }));
}

function kindOf(check: string, scenario: Scenario): Finding["kind"] {
  if (DEFAULT_LEASE_SCENARIOS.includes(scenario) && FINAL_WITH_DEFAULT_LEASE.includes(check)) return "failed";
  // This file is not type-checked, so a new check may be missing from the table.
  return VIOLATIONS[check as Check] ?? "failed";
}
