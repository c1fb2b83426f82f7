/** The record engine over a simulated network, and backends that break their contract. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import { type Focus, programOf } from "./generate.ts";
import { play } from "./play.ts";
import { type BackendBug, recordWorld } from "./worlds/record.ts";
import { SEED } from "../seed.ts";
import { sample, scaled } from "../support/extent.ts";

const SEEDS = scaled(100);
/** The small records of the simulation exceed these. */
const TIGHT_LIMITS = { read: { unitBytes: 512, unitsPerSecond: 300 }, write: { unitBytes: 128, unitsPerSecond: 300 } };
const SHORT: Focus = { leases: "short" };
const RACE: Focus = { leases: "default", workloads: ["race"], conditions: [] };

test(`${SEEDS} seeds violate nothing`, () => assertSeedsPass(recordWorld(), SEEDS));

test("a waiter that resumes after its record was deleted in the normal way reserves nothing", async () => {
  const { complaints } = await play(programOf(235_775_574, recordWorld()), recordWorld());
  assert.deepEqual(complaints, []);
});

test("a waiter that is granted during its keep-alive does not give way to a crowd that is joining", async () => {
  const { complaints } = await play(programOf(718_785_346, recordWorld()), recordWorld());
  assert.deepEqual(complaints, []);
});

test("throttling and the rules for large records violate no guarantee of safety", async () => {
  const world = recordWorld(undefined, TIGHT_LIMITS);
  const programs = Array.from({ length: SEEDS }, (_, index) => programOf(SEED + index, world));
  for (const program of programs.filter(({ setup }) => setup.watch === "none" && setup.clockStepMs > 1)) {
    const { complaints } = await play(program, world);
    assert.deepEqual(
      complaints.filter(({ check }) => /^(S\d|min-hold|job-once)$/.test(check)),
      [],
    );
  }
});

test("the same seed gives the same history", () => assertDeterministic(recordWorld()));

const ignoresConditions: BackendBug = (backend, server) => ({
  swap: (key, _, change) => backend.swap(key, server.read(key).version, change),
});
const deletesEarly: BackendBug = (backend, server) => ({
  swap: (key, expected, change) => backend.swap(key, expected, { ...change, expiresAtMs: server.read(key).nowMs + 50 }),
});

const BUGS: readonly [what: string, bug: BackendBug, check: RegExp, focus: Focus][] = [
  ["ignores write conditions", ignoresConditions, /^S1/, SHORT],
  ["deletes records early", deletesEarly, /^S1/, SHORT],
  ["overstates the resolution of its clock", () => ({ clockStepMs: 1 }), /^S1/, SHORT],
  ["trusts clients with skewed clocks", () => ({ clockStepMs: undefined, skewMs: 0 }), /^S1/, SHORT],
  ["hides the skew between its servers", () => ({ skewMs: 0 }), /^S1/, SHORT],
  ["has a watch that reports nothing", () => ({ watch: () => () => {} }), /^prompt-grant/, RACE],
];

for (const [what, bug, check, focus] of sample(BUGS, 2))
  test(`injected bug: a backend that ${what}`, () => assertFound(recordWorld(bug), check, focus));
