/** A run whose checks judged too little is inconclusive, because it would also have passed with a faulty engine. */
import type { Check, Coverage } from "../../../engine-kit/history/index.ts";
import type { Traits } from "../../../src/index.ts";
import type { Scenario } from "./deployment.ts";
import { isChecked, SAFETY_CHECKS } from "./findings.ts";
import type { Doubt } from "./result.ts";

/** The fewest cases that a check must judge per minute. Healthy runs on a busy machine judge several times as many. */
const PER_MINUTE: Readonly<Record<Exclude<Check, "campaign">, number>> = {
  S1: 200,
  S2: 200,
  S3: 100,
  S4: 50,
  L1: 50,
  L5: 200,
  order: 2,
  "prompt-grant": 20,
  release: 2,
  reads: 10,
  retention: 0.25,
  availability: 50,
  "process-order": 5,
  "min-hold": 2,
  eviction: 0.5,
  "job-once": 2,
};

export const COUNTED_CHECKS = Object.keys(PER_MINUTE) as (keyof typeof PER_MINUTE)[];

/** For a run that is too short or too narrow for `shortfalls`. */
export function minimalShortfalls({ S1 }: Coverage): Doubt[] {
  if ((S1?.judged ?? 0) > 0) return [];
  return [{ about: "safety", text: "S1 judged no grant, so the run did not test mutual exclusion" }];
}

/** One doubt for each check that applies to the engine and judged too few cases. */
export function shortfalls(
  coverage: Coverage,
  minutes: number,
  traits: Traits,
  workloads: readonly string[],
  scenario: Scenario,
): Doubt[] {
  const applies: Partial<Record<Check, boolean>> = {
    order: traits.fair,
    "process-order": traits.fair,
    "min-hold": traits.minHold,
    "job-once": workloads.includes("jobs"),
  };
  return COUNTED_CHECKS.filter((check) => isChecked(check, scenario) && (applies[check] ?? true)).flatMap((check) => {
    const { judged = 0, waived = 0 } = coverage[check] ?? {};
    const minimum = Math.ceil(PER_MINUTE[check] * minutes);
    if (judged >= minimum) return [];
    const text = `${check} judged only ${judged} cases and waived ${waived}; a run of this length must judge ${minimum}`;
    return { about: SAFETY_CHECKS.includes(check) ? "safety" : "timing", text };
  });
}
