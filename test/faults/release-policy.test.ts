/** Which results of a fault run are final for a release, which may be repeated, and which are only reported. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { COUNTED_CHECKS, minimalShortfalls, shortfalls } from "./suite/coverage.ts";
import { releaseFindings } from "./suite/release-policy.ts";
import { emptyResult, unfinishedResult, verdictOf } from "./suite/result.ts";

const IDENTITY = { engine: "mysql", scenario: "crashes", load: "calibrated", seed: 1, minutes: 2 } as const;

/** The kinds of the findings besides the summary. `npm run faults` must not pass any of these runs. */
function kindsOf(changes) {
  const result = { ...emptyResult(IDENTITY), ...changes };
  assert.notEqual(verdictOf(result), "passed");
  const findings = releaseFindings(result);
  assert.equal(findings.pop().kind, "summary");
  return findings.map(({ kind }) => kind).join();
}

test("a safety violation, a wrong result or an unexpected error is final, even in a doubtful run", () => {
  const doubts = [{ about: "timing", text: "stalls" }];
  for (const check of ["S1", "S2", "S3", "S4", "min-hold", "job-once", "L5", "release", "reads", "campaign", "new"])
    assert.equal(kindsOf({ violations: { [check]: 1 }, doubts }), "failed,note", check);
  assert.equal(kindsOf({ complaints: [{ kind: "error", text: "uncaught exception" }] }), "failed");
});

test("lost locks and failed requests are final with the default lease", () => {
  for (const check of ["retention", "availability"]) {
    assert.equal(kindsOf({ scenario: "maintenance", violations: { [check]: 1 } }), "failed");
    assert.equal(kindsOf({ scenario: "recovery", violations: { [check]: 1 } }), "failed");
    assert.equal(kindsOf({ scenario: "short-recovery", violations: { [check]: 1 } }), "note");
    assert.equal(kindsOf({ scenario: "maintenance", undecided: { [check]: 1 } }), "note");
    assert.equal(kindsOf({ violations: { [check]: 1 } }), "note");
  }
});

test("a run that timed out may be repeated", () => {
  assert.equal(kindsOf({ violations: { L1: 1 } }), "inconclusive");
  assert.equal(kindsOf(unfinishedResult(IDENTITY, "timeout")), "inconclusive");
});

test("the suite's own bounds are only reported", () => {
  for (const check of ["prompt-grant", "order", "process-order", "eviction"])
    assert.equal(kindsOf({ violations: { [check]: 1 } }), "note", check);
  for (const kind of ["traffic", "leak"]) assert.equal(kindsOf({ complaints: [{ kind, text: "" }] }), "note", kind);
});

test("too few judged cases block only if the check is one of safety", () => {
  const plenty = Object.fromEntries(COUNTED_CHECKS.map((check) => [check, { judged: 1_000, waived: 0 }]));
  const withFew = (check) => {
    const coverage = { ...plenty, [check]: { judged: 0, waived: 1_000 } };
    return kindsOf({ doubts: shortfalls(coverage, 2, { fair: true, minHold: true }, ["jobs"], "crashes") });
  };
  assert.deepEqual(
    COUNTED_CHECKS.filter((check) => withFew(check) !== "note").map((check) => `${check} ${withFew(check)}`),
    ["S1", "S2", "S3", "S4", "min-hold", "job-once"].map((check) => `${check} inconclusive`),
  );
  assert.equal(kindsOf({ doubts: minimalShortfalls({}) }), "inconclusive");
});
