/** Which calls are combined. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Combiner } from "../../../src/engines/mongodb/combiner.ts";
import { systemClock } from "../../../src/runtime/clock.ts";

for (const [gathered, expected] of [
  ["xy", ["x", "y"]],
  ["xyz", ["xyz"]],
]) {
  test(`beside a batch and two free slots, ${gathered.length} calls are sent as ${String(expected)}`, async (t) => {
    const timers = t.mock.method(systemClock, "after", () => ({ cancel() {} })).mock;
    const commands = new Map();
    const send = (items) => new Promise((resolve) => commands.set(items.join(""), resolve));
    const combiner = new Combiner({ maxInFlight: () => 3, maxBytes: 100, bytesOf: () => 1, send });
    for (const item of "abcde") combiner.add(item);
    for (const item of "abc") commands.get(item)();
    await setImmediate();
    for (const item of gathered) combiner.add(item);
    assert.deepEqual([...commands.keys()], ["a", "b", "c", "de"]);
    const [, endGathering] = timers.calls[0].arguments;
    endGathering();
    assert.deepEqual([...commands.keys()].slice(4), expected);
  });
}
