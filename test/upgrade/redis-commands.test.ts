/** Random commands have the same results if either release runs each as if `PREVIOUS_RELEASE` runs all. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as fc from "fast-check";
import { checkOutRelease, PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { loadScripts } from "../../src/engines/redis/scripts.ts";
import { exclusiveCommands, play, scriptsOf, settings, sharedCommands } from "../engines/redis/random-commands.ts";
import { SEED } from "../seed.ts";
import { IS_FULL_RUN } from "../support/extent.ts";

async function assertSame(results) {
  const file = join(await checkOutRelease(PREVIOUS_RELEASE), "src/engines/redis/scripts.ts");
  const previous = await import(pathToFileURL(file).href);
  // In 1.0.0-rc.5, the release of an evicted request does not end its grace period.
  const commands = fc.oneof(exclusiveCommands, sharedCommands);
  const withoutGrace = commands.map((drawn) => drawn.map((each) => ({ ...each, graceMs: 0 })));
  const property = fc.asyncProperty(settings, withoutGrace, async (chosen, drawn) => {
    const sides = [loadScripts, previous.loadScripts].map((load) => scriptsOf(load, chosen));
    const expected = await results(drawn, sides[1]);
    assert.deepEqual(await results(drawn, (each) => sides[each.side](each)), expected);
  });
  await fc.assert(property, { seed: SEED, numRuns: IS_FULL_RUN ? 1_000 : 50 });
}

test("single calls write the same bytes", async () => {
  await assertSame((drawn, scriptsFor) =>
    play(
      drawn.map((each) => ({ ...each, items: each.items.slice(0, 1) })),
      scriptsFor,
    ),
  );
});

test("batches grant the same requests and leave the same queues", async () => {
  // A queue that is saved less often can have other hints: its holder's description, and the time of the next check.
  const withoutHints = (answer) => (typeof answer === "string" ? answer.replace(/^([pb]).*/s, "$1") : answer);
  await assertSame(async (drawn, scriptsFor) =>
    (await play(drawn, scriptsFor, true)).map(({ script, args, answers, wakeups, published }) => ({
      script,
      args,
      answers: answers.map(withoutHints),
      wakeups,
      published,
    })),
  );
});
