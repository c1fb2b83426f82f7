/** The ZooKeeper engine and its client, byte for byte, over a simulated network to a simulated ensemble. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { scaled } from "../support/extent.ts";
import { assertDeterministic, assertFound, assertSeedsPass } from "./assertions.ts";
import { play } from "./play.ts";
import { FAIR_WEATHER, type Program } from "./program.ts";
import { zookeeperWorld } from "./worlds/zookeeper.ts";

/** Only one seed in four loses a lock, so a small sample can miss the required rate of losses by chance. */
const SEEDS = scaled(250);

test(`${SEEDS} seeds violate nothing`, async () => {
  const outcomes = await assertSeedsPass(zookeeperWorld(), SEEDS);
  const losses = outcomes.flatMap(({ history }) => history.filter(({ kind }) => kind === "lost")).length;
  assert.ok(losses > SEEDS / 5, `only ${losses} locks were lost`);
});

test("the same seed gives the same history", () => assertDeterministic(zookeeperWorld()));

test("injected bug: a server that expires sessions early admits two holders", () =>
  assertFound(zookeeperWorld({ hasty: true }), /^S1/, { leases: "short" }));

test("an observer of an election is still notified after its session has expired", async () => {
  const program: Program = {
    seed: 1,
    weather: FAIR_WEATHER,
    steps: [
      { atMs: 100, do: "observe", client: 0, forMs: 8_000 },
      { atMs: 200, do: "pause", client: 0, ms: 2_500 },
      { atMs: 4_000, do: "lead", client: 1, forMs: 500, termMs: 400 },
    ],
  };
  const { complaints, sightings } = await play(program, zookeeperWorld());
  assert.deepEqual(complaints, []);
  assert.ok(sightings > 0, "the term of client-1 was not seen");
});
