import assert from "node:assert/strict";
import { test } from "node:test";
import { summaryOf } from "../../src/cli/doctor-summary.ts";
import { judgeRoundTrips } from "../../src/core/diagnostics/examination.ts";
import { broken, good, unknown, unsafe } from "../../src/core/diagnostics/finding.ts";
import { requireEvidence, withSurvival } from "../../src/core/diagnostics/survival.ts";

const durable = withSurvival(good("persistence", ""), { restart: "yes" });
const replicated = withSurvival(good("replicas", ""), { failover: "yes" });
const single = withSurvival(good("replicas", ""), { failover: "not-applicable" });
const lagging = withSurvival(unsafe("replicas", "", ""), { failover: "no" });
const hidden = withSurvival(unknown("replicas", ""), { failover: "unknown" });
const unrelated = withSurvival(unknown("disk", ""), {});
const unexplained = unsafe("clock", "", "");
const slow = judgeRoundTrips({ usualMs: 1, slowestMs: 10 }, true, { ms: 15_000 });

const LONGER_LEASE = "only if ttlMs is at least 30300 (otherwise a lock can be lost, but has no second holder)";
const SAFE = "Locks are safe here.";
const UNKNOWN = "Locks work here, but some settings could not be checked.";
const UNSAFE = "Locks work here, but they are not safe.";

const rows = [
  ["evidence for both failures", [durable, replicated], SAFE, "yes", "yes"],
  ["a failover that outlasts the default lease", [durable, replicated, slow, slow], SAFE, "yes", LONGER_LEASE],
  ["a slow failover to an unsafe member", [durable, lagging, slow], UNSAFE, "yes", "no"],
  ["a single server", [durable, single], SAFE, "yes", "not applicable"],
  ["no evidence", [good("connection", "")], UNKNOWN, "unknown", "unknown"],
  ["no evidence about a failover", [durable], UNKNOWN, "yes", "unknown"],
  ["no evidence about a restart", [replicated], UNKNOWN, "unknown", "yes"],
  ["one hidden member", [durable, replicated, hidden], UNKNOWN, "yes", "unknown"],
  ["one unsafe member", [durable, replicated, hidden, lagging], UNSAFE, "yes", "no"],
  ["a problem that affects neither", [durable, replicated, unrelated], UNKNOWN, "yes", "yes"],
  ["a problem that may affect both", [durable, replicated, unexplained], UNSAFE, "unknown", "unknown"],
] as const;

for (const [name, findings, verdict, restart, failover] of rows) {
  test(`the summary of ${name}`, async () => {
    const summary = summaryOf(await Array.fromAsync(requireEvidence(ReadableStream.from(findings))));
    assert.equal(summary, `${verdict} Survives a client crash: yes; a restart: ${restart}; a failover: ${failover}.`);
  });
}

test("a broken store is said to survive nothing", () => {
  assert.equal(summaryOf([durable, replicated, broken("write", "", "")]), "Locks do not work here.");
});

test("the shortest lease includes the time of a failover", () => {
  const trips = { usualMs: 1, slowestMs: 10 };
  assert.match(judgeRoundTrips(trips, true, { ms: 12_000 }).found, /must be at least 24300 ms$/);
  assert.equal(judgeRoundTrips(trips, true, { ms: 14_850 }).advice, "");
  assert.match(judgeRoundTrips(trips, true, { ms: 15_000 }).advice, /default lease of 30000 ms is too short/);
  assert.match(judgeRoundTrips(trips, true, { ms: undefined }).found, /300 ms, plus twice the time of any failover/);
  assert.match(judgeRoundTrips(trips).found, /300 ms, plus twice the time of any restart/);
  assert.doesNotMatch(judgeRoundTrips(trips, false).found, /lease/);
});

test("the last line blames a crash only if every finding says that a clean restart keeps locks", () => {
  const loss = (found) => ({ subject: "disk", found, verdict: "unsafe", advice: "", survives: { restart: "no" } });
  const crash = loss("a crash loses locks; a clean restart keeps them");
  assert.match(summaryOf([crash]), /; a restart after a crash: no;/);
  assert.match(summaryOf([crash, loss("clients cannot log in again")]), /; a restart: no;/);
});
