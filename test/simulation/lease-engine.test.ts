/** The recipes, the core and the lease engine over a simulated network, and an injected bug for each check. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import type { Focus } from "./generate.ts";
import * as bugs from "./injected-bugs.ts";
import { play, report } from "./play.ts";
import { FAIR_WEATHER } from "./program.ts";
import { leaseWorld } from "./worlds/lease.ts";
import { sample, scaled } from "../support/extent.ts";

const SEEDS = scaled(100);
const SHORT: Focus = { leases: "short" };

function only(workload: string, ...conditions: string[]): Focus {
  return { leases: "default", workloads: [workload], conditions };
}

test(`${SEEDS} seeds violate nothing`, () => assertSeedsPass(leaseWorld(), SEEDS));

test("the same seed gives the same history", () => assertDeterministic(leaseWorld()));

const BUGS: readonly [what: string, bug: bugs.StoreBug, check: RegExp, focus: Focus][] = [
  ["renews lost locks", bugs.renewsLostLocks(), /^S[12]/, { ...SHORT, workloads: ["lock", "evict"] }],
  ["reports a longer lease than it stores", bugs.overstatesLease, /^S1/, SHORT],
  ["drops releases", bugs.dropsReleases(), /^L1/, SHORT],
  ["gives one permit too many", bugs.givesOnePermitTooMany, /^S1/, SHORT],
  ["lets writers in as readers", bugs.letsWritersShare, /^S1/, SHORT],
  ["lets two clients take a lock over", bugs.takesOverTwice(), /^S1/, only("transfer")],
  ["leaves withdrawn requests in the queue", bugs.neverWithdraws, /^L[135]/, SHORT],
  ["sends no wake-ups", bugs.sendsNoWakeups, /^prompt-grant/, only("race")],
  ["does not announce evictions", bugs.sendsNoWakeups, /^eviction/, only("evict")],
  ["keeps a killed waiter for 30 s", bugs.givesWaitersTheFullLease, /^prompt-grant/, only("contend", "kill")],
  ["confirms a release before applying it", bugs.confirmsReleasesEarly, /^release/, only("visit")],
  ["hides holders from queries", bugs.hidesHolders, /^reads/, only("longHold")],
  ["hides the leader from observers", bugs.hidesHolders, /^reads/, only("election")],
  ["fails reads", bugs.failsReads, /^availability/, only("read")],
  ["never renews", bugs.neverRenews, /^retention/, only("longHold")],
  ["ignores minimum holds", bugs.ignoresMinHolds, /^min-hold/, only("minHold")],
  ["loses job records", bugs.ignoresMinHolds, /^job-once/, only("job")],
  ["has no gate after a restart", bugs.hasNoGate, /^S1/, only("contend", "emptyRestart")],
  ["has no gate after a failover", bugs.hasNoGate, /^S1/, only("contend", "failover")],
  ["rejects candidates", bugs.rejectsCandidates, /^campaign/, only("election")],
];

for (const [what, bug, check, focus] of sample(BUGS, 3))
  test(`injected bug: a store that ${what}`, () => assertFound(leaseWorld({ bug }), check, focus));

test("injected bug: a store that releases another client's lock", async () => {
  const reader = { do: "lock", kind: "read", name: 0, waitMs: null } as const;
  const steps = [
    { ...reader, atMs: 100, client: 0, holdMs: 50 },
    { ...reader, atMs: 120, client: 1, holdMs: 400 },
  ];
  const kind = leaseWorld({ bug: bugs.releasesAnyHolder() });
  const { complaints } = await play({ seed: 1, weather: FAIR_WEATHER, steps }, kind);
  assert.equal(complaints[0]?.check, "S4");
});

test("injected bug: an engine that starves one client", () =>
  assertFound(bugs.withBug(leaseWorld(), bugs.starvesOneClient), /^starvation/, only("contend")));

test("a failing seed is shrunk and drawn", async () => {
  const kind = leaseWorld({ bug: bugs.givesOnePermitTooMany });
  const text = await report(await assertFound(kind, /^S1/, only("lock")), kind, "S1");
  assert.ok(Number(/\((\d+) steps\)/.exec(text)[1]) <= 8, text);
  assert.match(text, /client-\d lock kind=\d name=\d/);
  assert.match(text, /client-\d shared #\d+ .*\[=+/, "a timeline");
});
