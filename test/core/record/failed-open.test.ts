import assert from "node:assert/strict";
import { test } from "node:test";
import { recordEngine } from "../../../src/core/record/engine.ts";
import { observe, ScriptedCalls } from "../scripted-calls.ts";

test("a failed attempt to connect disconnects the backend, unless the engine is already open", async () => {
  const calls = new ScriptedCalls();
  const methods = Object.fromEntries(["open", "read", "swap", "list"].map((name) => [name, calls.method(name)]));
  const traits = { engine: "scripted", survivesRestart: true, survivesFailover: true };
  const engine = recordEngine({ ...methods, traits, maxBytes: 100_000, skewMs: 0 }, { checkConditions: false });
  const disconnects = [];
  for (const result of [new Error("down"), undefined, new Error("down")]) {
    observe(engine.open());
    const [, abandoned] = await calls.answer("open", result);
    disconnects.push(abandoned.aborted);
  }
  assert.deepEqual(disconnects, [true, false, false]);
});
