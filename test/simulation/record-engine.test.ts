/** The record engine over a simulated network, and backends that break their contract. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import { type Focus, programOf } from "./generate.ts";
import { play } from "./play.ts";
import { type BackendBug, recordWorld } from "./worlds/record.ts";
import { scaled } from "../support/extent.ts";

const SEEDS = scaled(100);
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

for (const [what, bug, check, focus] of BUGS)
  test(`injected bug: a backend that ${what}`, () => assertFound(recordWorld(bug), check, focus));
