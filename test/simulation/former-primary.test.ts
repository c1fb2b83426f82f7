/** A former primary that serves its open connections after the promotion. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { scaled } from "../support/extent.ts";
import { assertSeedsPass } from "./assertions.ts";
import { play } from "./play.ts";
import { FAIR_WEATHER } from "./program.ts";
import { leaseWorld } from "./worlds/lease.ts";
import { redisWorld } from "./worlds/redis.ts";

const SEEDS = scaled(60);

test(`${SEEDS} seeds violate nothing`, () => assertSeedsPass(leaseWorld(), SEEDS, { conditions: ["formerPrimary"] }));

for (const kind of [leaseWorld(), redisWorld()]) {
  test(`${kind.name}: the grant after the pause has a higher token than the former primary's last grant`, async () => {
    const lock = { do: "lock", kind: "write", name: 0, waitMs: null, holdMs: 10 };
    const steps = [
      { do: "failover", atMs: 5_000, server: 0, lagMs: 10, servesMs: 3_000 },
      // A new process reaches the new primary.
      { ...lock, atMs: 5_001, processes: 1, everyProcessMs: 0 },
      ...[0, 1, 2, 3].map((client) => ({ ...lock, atMs: 5_200, client })),
    ];
    const program = { seed: 1, setup: { leases: "default" }, weather: FAIR_WEATHER, steps };
    const { complaints, excuses, history } = await play(program, kind);
    assert.ok(
      history.some((event) => event.kind === "granted" && event.atMs < 8_000),
      "the former primary has granted nothing",
    );
    assert.deepEqual([complaints.map(({ text }) => text), excuses], [[], []]);
  });
}
