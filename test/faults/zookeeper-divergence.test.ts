/** The comparison of ZooKeeper members' digests. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { findDivergence, watchDivergence } from "./suite/deployments/zookeeper-divergence.ts";

const HISTORY = "100000080: 11\n100000100: 22\n100000180: 33\n";

test("members with different digests for their last two transactions have diverged", () => {
  assert.match(findDivergence([HISTORY, "", "100000100: 23\n100000180: 34\n"]), /members 1 and 3 .* 0x100000100$/);
});

test("a member that lags, is down, crashes while responding or replays its log has not diverged", () => {
  for (const answer of [
    "100000080: 11\n",
    "",
    "100000080: 99\n100000100: 2",
    "100000080: 99\n",
    "100000080: 11\n100000100: 99\n",
    "100000080: 99\n100000100: 22\n",
  ])
    assert.equal(findDivergence([HISTORY, answer]), undefined, answer);
});

test("a run complains unless two members have reported digests for the same transactions", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  const answers = [HISTORY, "hash is not executed because it is not in the whitelist.\n"];
  const watch = watchDivergence([0, 1].map((index) => ({ ask: async () => answers[index] })));
  t.after(() => watch.stop());
  const poll = async () => {
    t.mock.timers.tick(2_000);
    await setImmediate();
    return watch.complaints.join();
  };
  assert.match(await poll(), /never compared/);
  answers[1] = "100000180: 34\n100000200: 45\n";
  assert.match(await poll(), /never compared/);
  answers[1] = HISTORY;
  assert.equal(await poll(), "");
  answers[1] = "100000100: 23\n100000180: 34\n";
  assert.match(await poll(), /^the servers diverged/);
});
