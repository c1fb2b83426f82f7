/** How the backend treats a failed write, with scripted responses. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Api } from "../../../src/engines/kubernetes/api.ts";
import { KubernetesBackend } from "../../../src/engines/kubernetes/backend.ts";
import { readSettings } from "../../../src/engines/kubernetes/options.ts";
import { EngineUnavailableError } from "../../../src/runtime/errors.ts";
import { ManualClock } from "../../../src/testing/index.ts";
import { observe, ScriptedCalls } from "../../core/scripted-calls.ts";

test("a write without a response fails at once, and is not treated as an exhausted quota", async (t) => {
  const calls = new ScriptedCalls();
  t.mock.method(Api.prototype, "call", (method) => calls.method(method)());
  const backend = new KubernetesBackend(
    readSettings({ url: "kubernetes://127.0.0.1:1/unused", clock: new ManualClock() }),
  );
  const change = { body: "{}", isFree: false, expiresAtMs: 0, wake: [] };
  const error = new EngineUnavailableError("reset");
  for (const [expected, method] of [
    [null, "POST"],
    ["uid 1", "PATCH"],
  ]) {
    const outcome = observe(backend.swap("lock/x", expected, change, new AbortController().signal));
    await calls.answer(method, error);
    await calls.expect();
    assert.equal(outcome.error, error);
  }
});
