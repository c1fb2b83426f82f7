/** An error of the harness must not turn a run with two holders into one that is only inconclusive. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { WRONG_ENGINES } from "../conformance/wrong-engines.ts";
import { memoryDeployment } from "./suite/deployments/memory.ts";
import { runFaults } from "./suite/run.ts";

const GRANTS_ALL = WRONG_ENGINES.find(({ mistake }) => mistake === "all requests are granted at once");
const fail = () => Promise.reject(new Error("the server did not respond"));
const BROKEN_PARTS = { fault: { faults: [{ name: "restarts", essential: true, run: fail }] }, stop: { stop: fail } };

function run(bug, part) {
  const start = async () => ({ ...(await memoryDeployment(bug)), ...part });
  return runFaults({ engine: "memory", start, seed: 42, minutes: 0.02, calmMs: 2_000, workloads: ["contention"] });
}

for (const [name, part] of Object.entries(BROKEN_PARTS)) {
  test(`a violation is reported although a ${name} throws`, async () => {
    assert.ok((await run(GRANTS_ALL, part)).violations.S1 > 0);
  });
}

test("without a violation, a fault that throws ends the run without a result", async () => {
  await assert.rejects(run({}, BROKEN_PARTS.fault), /did not respond/);
});
