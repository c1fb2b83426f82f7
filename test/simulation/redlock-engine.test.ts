/** The Redlock engine with its Lua scripts, over a simulated driver and network to nodes that freeze and restart. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { QuorumAttempt } from "../../src/engines/redlock/acquire.ts";
import { scaled } from "../support/extent.ts";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import { play } from "./play.ts";
import { FAIR_WEATHER, type Program } from "./program.ts";
import type { SettingKind } from "./setting.ts";
import { redlockWorld } from "./worlds/redlock.ts";

const SEEDS = scaled(35);

test(`${SEEDS} seeds violate nothing`, () => assertSeedsPass(redlockWorld(), SEEDS));

test("the same seed gives the same history", () => assertDeterministic(redlockWorld()));

const LOCK = { do: "lock", kind: "mutex", name: 0, waitMs: null } as const;

test("injected bug: nodes that vote right after an empty restart admit two holders", async () => {
  const program: Program = {
    seed: 1,
    weather: FAIR_WEATHER,
    steps: [
      { ...LOCK, atMs: 100, client: 0, holdMs: 700 },
      { atMs: 130, do: "pause", client: 0, ms: 250 },
      { atMs: 130, do: "restart", server: 0 },
      { atMs: 135, do: "restart", server: 1 },
      { ...LOCK, atMs: 145, client: 1, holdMs: 10, waitMs: 300 },
    ],
  };
  const violations = async (kind: SettingKind): Promise<string[]> =>
    (await play(program, kind)).complaints.map(({ check }) => check);
  assert.ok((await violations(redlockWorld({ restartGuard: false }))).includes("S1"));
  assert.ok(!(await violations(redlockWorld())).includes("S1"));
});

test("injected bug: one node's vote is enough, so two clients hold at once", async (t) => {
  const run = QuorumAttempt.run.bind(QuorumAttempt);
  t.mock.method(QuorumAttempt, "run", (group, ...rest) => {
    group.settings.quorum = 1;
    return run(group, ...rest);
  });
  await assertFound(redlockWorld(), /^S1/, {}, 30);
});

test("a node that is frozen when a wait begins does not delay the grant", async () => {
  const program: Program = {
    seed: 1,
    weather: FAIR_WEATHER,
    steps: [
      { ...LOCK, atMs: 100, client: 0, holdMs: 200 },
      { atMs: 150, do: "freeze", server: 0, ms: 4_000 },
      { ...LOCK, atMs: 160, client: 1, holdMs: 10 },
    ],
  };
  const { complaints, history } = await play(program, redlockWorld());
  assert.deepEqual(complaints, []);
  const [, second] = history.filter(({ kind }) => kind === "granted");
  assert.ok(second !== undefined && second.atMs < 1_000, `granted at ${second?.atMs} ms`);
});

test("tokens increase although a majority restarted empty within a second", async () => {
  const program: Program = {
    seed: 1325,
    weather: FAIR_WEATHER,
    steps: [
      { atMs: 40, do: "freeze", server: 2, ms: 388 },
      { ...LOCK, atMs: 103, client: 0, holdMs: 7 },
      { atMs: 286, do: "restart", server: 1 },
      { ...LOCK, atMs: 353, client: 3, holdMs: 56 },
      { atMs: 361, do: "restart", server: 0 },
    ],
  };
  assert.deepEqual((await play(program, redlockWorld())).complaints, []);
});

/** The grants of clients that arrive `gapMs` apart while the first one holds. An earlier round opens their subscriptions. */
async function grantsOf(seed: number, clients: number[], gapMs: number, holdMs: number) {
  const steps = [100, 1_000].flatMap((fromMs) =>
    clients.map((client, n) => ({ ...LOCK, atMs: fromMs + gapMs * n, client, holdMs: n === 0 ? holdMs : 1 })),
  );
  const { complaints, history } = await play({ seed, weather: FAIR_WEATHER, steps }, redlockWorld());
  assert.deepEqual(complaints, []);
  return history.filter(({ kind, atMs }) => kind === "granted" && atMs >= history[0].atMs + 1_000);
}

test("processes that arrive more than a round trip apart are served in order", async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const grants = await grantsOf(seed, [0, 3, 1, 2], 12, 50);
    assert.equal(grants.map(({ process }) => /\d/.exec(process)[0]).join(), "0,3,1,2");
  }
});

test("a client that has missed an admission does not report a quarantine", async () => {
  const program: Program = {
    seed: 2_410_185,
    setup: { leases: "default" },
    weather: FAIR_WEATHER,
    steps: [
      { atMs: 5_315, do: "restart", server: 1, ms: 798 },
      { ...LOCK, atMs: 50_818, client: 2, name: 1, holdMs: 3, waitMs: 11 },
    ],
  };
  assert.deepEqual((await play(program, redlockWorld())).complaints, []);
});
