/** The suite expects a pause only where one is due, and a loss of data excuses no two holders. On constructed histories. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { assemble } from "../../engine-kit/history/assemble.ts";
import { Story } from "../engine-kit/history/story.ts";
import { findingsOf } from "./suite/findings.ts";
import { LIMITS } from "./suite/limits.ts";
import { type Closure, Recoveries } from "./suite/recoveries.ts";
import { FLIGHT } from "./suite/workloads/single-flights.ts";

const DEPLOYMENT = { ttlMs: 30_000, roundingMs: 0, traits: { fair: true, lease: "lease" } };
const FAILOVER: Closure = { name: "failovers", cause: "failover", fromMs: 10_000, toMs: 11_000 };
const FLUSH: Closure = { name: "flushes", cause: "flush", fromMs: 10_000, toMs: 10_001, isRollCallComplete: true };
const RECOVERING = "the store may have lost locks in a failover, and grants none for another 5 ms";

function judge(story: Story, closure: Closure) {
  const fault = { kind: "disturbed", fault: "f", what: closure.name, impact: "delay", breaksExclusion: false } as const;
  story.tell("controller", closure.fromMs, { ...fault, losesData: true });
  story.tell("controller", closure.toMs, { kind: "calmed", fault: "f" }).until(200_000);
  const recoveries = new Recoveries([closure], assemble(story.history), DEPLOYMENT);
  const run = { deployment: DEPLOYMENT, scenario: "recovery", quietPeriods: [], recoveries };
  const { violations, excused } = findingsOf(recoveries.addPausesTo(story.history), run);
  return { violations, excused, complaints: recoveries.needlessRefusals(), firstGrants: recoveries.firstGrants() };
}

function refusedAt(atMs: number): Story {
  const refusal = { kind: "refused", id: "a", why: "ENGINE_UNAVAILABLE", message: RECOVERING } as const;
  return new Story().asks("a", atMs).tell("a", atMs + 1, refusal);
}

function grantedAt(atMs: number): Story {
  return new Story().holds("a", [atMs, atMs + 29_000], { ask: 12_000 }).releases("a", atMs + 1);
}

/** "a" loses a lease of `ttlMs` in the failover, and "b" is granted the lock at `atMs`. */
function overlap(ttlMs: number, atMs: number, minHoldMs?: number): Story {
  return new Story()
    .tell("a", 9_000, { kind: "requested", id: "a", name: "n", mode: "exclusive", limit: 1, ttlMs, minHoldMs })
    .tell("a", 9_001, { kind: "granted", id: "a", token: "1", untilMs: 9_000 + ttlMs })
    .releases("a", 9_000 + ttlMs)
    .holds("b", [atMs, atMs + 29_000])
    .releases("b", atMs + 1);
}

void test("a refusal is expected during the pause, and is a violation before and after it", () => {
  const { violations, complaints } = judge(refusedAt(43_000), FAILOVER);
  assert.deepEqual([violations, complaints], [{}, []]);
  for (const atMs of [9_000, 44_000]) {
    const found = judge(refusedAt(atMs), FAILOVER);
    assert.deepEqual([found.violations, found.complaints.length], [{ availability: 1 }, 1]);
  }
});

void test("no other fault explains a pause, and neither does the failover of another master", () => {
  assert.equal(judge(refusedAt(60_000).disturbed(59_000, 61_000), FAILOVER).complaints.length, 1);
  assert.equal(judge(refusedAt(20_000), { ...FAILOVER, affects: (name) => name !== "n" }).complaints.length, 1);
});

void test("a waiter must be granted a free lock promptly after the pause", () => {
  const { violations, firstGrants } = judge(grantedAt(44_000), FAILOVER);
  assert.deepEqual([violations, firstGrants], [{}, [{ name: "failovers", afterMs: 33_000 }]]);
  assert.deepEqual(judge(grantedAt(46_000), FAILOVER).violations, { "prompt-grant": 1 });
});

void test("the pause after a flush ends with the roll call, which a frozen subscriber prolongs", () => {
  assert.equal(judge(refusedAt(12_000), FLUSH).complaints.length, 1);
  const withFrozen = (atMs: number): Story =>
    refusedAt(atMs)
      .tell("controller", 9_000, { kind: "stopped", victim: "b" })
      .tell("controller", 20_000, { kind: "resumed", victim: "b" });
  assert.equal(judge(withFrozen(20_500), FLUSH).complaints.length, 0);
  assert.equal(judge(withFrozen(22_000), FLUSH).complaints.length, 1);
});

void test("a holder that loses its lock in a flush prolongs the pause only if it had just been evicted", () => {
  const lost = (): Story =>
    refusedAt(20_000)
      .holds("b", [9_000, 39_000])
      .tell("b", 10_500, { kind: "lost", id: "b", why: "expired" })
      .releases("b", 10_600);
  assert.equal(judge(lost(), FLUSH).complaints.length, 1);
  const evicting = { kind: "evicting", eviction: "e", name: "n", token: "9000", graceMs: 0 } as const;
  assert.equal(judge(lost().tell("c", 9_990, evicting), FLUSH).complaints.length, 0);
});

void test("two holders are excused only if the lost lease has outlasted the pause", () => {
  assert.deepEqual(judge(overlap(30_000, 20_000), FAILOVER).violations, { S1: 1 });
  assert.deepEqual(judge(overlap(60_000, 20_000), FAILOVER).violations, { S1: 1 });
  const { violations, excused } = judge(overlap(60_000, 41_000), FAILOVER);
  assert.deepEqual([violations, excused], [{}, { [`S1: ${LIMITS.longLease}`]: 1 }]);
});

void test("a former primary excuses two holders only after the pause", () => {
  const closure = { ...FAILOVER, fromMs: 8_000, hasFormerPrimary: true };
  assert.deepEqual(judge(overlap(30_000, 20_000), closure).violations, { S1: 1 });
  assert.deepEqual(judge(overlap(30_000, 38_500), { ...closure, hasFormerPrimary: false }).violations, { S1: 1 });
  const { violations, excused } = judge(overlap(30_000, 38_500), closure);
  assert.deepEqual([violations, excused], [{}, { [`S1: ${LIMITS.formerPrimary}`]: 1 }]);
});

void test("a former primary excuses no lower token", () => {
  const story = new Story()
    .tell("b", 10_100, { kind: "requested", id: "b", name: "n", mode: "exclusive", limit: 1, ttlMs: 30_000 })
    .holds("a", [10_500, 40_000])
    .releases("a", 10_600)
    .tell("b", 41_000, { kind: "granted", id: "b", token: "10100", untilMs: 70_000 })
    .releases("b", 41_001);
  assert.deepEqual(judge(story, { ...FAILOVER, hasFormerPrimary: true }).violations, { S2: 1 });
});

void test("a load of singleFlight may overlap a lost lock during a pause, but not during a roll call", () => {
  const loads = (): Story => {
    const story = overlap(30_000, 10_500);
    for (const event of story.history) if (event.kind === "requested") Object.assign(event, { name: FLIGHT });
    return story;
  };
  assert.deepEqual(judge(loads(), FAILOVER).excused, { [`S1: ${LIMITS.loadDuringPause}`]: 1 });
  assert.deepEqual(judge(loads(), FLUSH).violations, { S1: 1 });
});

void test("a lost minimum hold is excused", () => {
  const { violations, excused } = judge(overlap(500, 41_000, 60_000), FAILOVER);
  assert.deepEqual([violations, excused], [{}, { "min-hold: failovers": 1 }]);
});
