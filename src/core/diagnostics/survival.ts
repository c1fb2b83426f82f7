/** Concludes from a doctor's findings which failures the locks survive. Without evidence, the answer is "unknown". */
import { type Finding, unknown } from "./finding.ts";

type Claims = NonNullable<Finding["survives"]>;
export type ServerFailure = keyof Claims;
export type Survival = NonNullable<Claims[ServerFailure]>;

const SERVER_FAILURES: readonly ServerFailure[] = ["restart", "failover"];

/** Adds what `finding` shows about each failure. A failure that `survives` omits is not affected by the finding. */
export function withSurvival(finding: Finding, survives: Claims): Finding {
  return { ...finding, survives };
}

export function survivalOf(findings: readonly Finding[], failure: ServerFailure): Survival {
  const claims = findings.map(({ survives }) => survives?.[failure]);
  if (claims.includes("no")) return "no";
  if (claims.includes("unknown")) return "unknown";
  // A problem that does not say which failures it affects may affect all of them.
  if (findings.some(({ verdict, survives }) => verdict !== "good" && survives === undefined)) return "unknown";
  if (claims.includes("yes")) return "yes";
  return claims.includes("not-applicable") ? "not-applicable" : "unknown";
}

/**
 * Passes on the findings of a built-in engine. If all are good, but nothing shows that locks survive some failure, it
 * adds an "unknown" one. A deployment that no check recognizes is therefore never reported as safe.
 */
export async function* requireEvidence(findings: AsyncIterable<Finding>): AsyncIterable<Finding> {
  const found: Finding[] = [];
  for await (const finding of findings) {
    found.push(finding);
    yield finding;
  }
  if (found.some(({ verdict }) => verdict !== "good")) return;
  for (const failure of SERVER_FAILURES) {
    const survival = survivalOf(found, failure);
    if (survival === "yes" || survival === "not-applicable") continue;
    const advice = `hold a lock during a ${failure} of a test deployment, and check that it is not granted again`;
    const finding = unknown(failure, `no check shows that locks survive a ${failure}`, advice);
    yield withSurvival(finding, { [failure]: "unknown" });
  }
}
