/** With `retryFailed`, a run is recorded after its callback. An outage in between must not make the job run again. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createWorld, track, watchWarnings } from "../unreliable-store.ts";

const FAILURES = { unreachable: { isDown: true }, "read-only": { condition: "read-only" } };

for (const [state, failure] of Object.entries(FAILURES)) {
  for (const outageMs of [1_000, 6_000, 15_000]) {
    test(`a job runs once if the store is ${state} for ${outageMs} ms from its end`, async (t) => {
      watchWarnings(t, "HOLDFAST_RETRYING");
      const { clock, join } = createWorld();
      // The shortest pauses use up the attempts soonest.
      clock.random = () => 0;
      const [first, second] = [await join(), await join()];
      const options = { period: "1d", retryFailed: true };
      const runs = [];
      const ran = track(
        first.locks.oncePer("job", options, () => {
          runs.push("first");
          Object.assign(first.link, failure);
        }),
      );
      await clock.advance(outageMs);
      Object.assign(first.link, { isDown: false, condition: undefined });
      await clock.advance(60_000);
      const repeated = track(second.locks.oncePer("job", options, () => runs.push("second")));
      await clock.advance(60_000);
      assert.deepEqual([runs, ran.value.status, repeated.value.status], [["first"], "ran", "done"]);
    });
  }
}
