/** Which holder `show` credits with a nested lock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { activityOf } from "../../src/cli/holder-activity.ts";

test("a truncated name that fits two locks with one token is credited to neither", async () => {
  const lock = (name, token, inside?) => ({ name, token, inside, clientId: "client", isReleased: false });
  const permit = lock("permit", 2n, { name: "sync:", token: 1n, isTruncated: true });
  for (const [otherToken, expected] of [
    [1n, [[], []]],
    [3n, [[permit], []]],
  ]) {
    const holders = [lock("sync:a", 1n), lock("sync:b", otherToken)];
    const activity = await activityOf(
      { query: async () => ({ held: [...holders, permit], truncated: false }) },
      holders,
    );
    assert.deepEqual(
      [...activity.values()].map(({ holds }) => holds),
      expected,
    );
  }
});
