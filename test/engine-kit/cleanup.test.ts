import assert from "node:assert/strict";
import { test } from "node:test";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { memorySubject } from "../conformance/subjects/memory.ts";
import { engineThrough } from "../conformance/wrong-engines.ts";

/** Fails one request, while the other peers go on writing to the case's directory. */
function subjectThatFails(failingRequest) {
  let requests = 0;
  return memorySubject({
    engine: (engine) =>
      engineThrough(engine, async (spec, signal) => {
        if (++requests === failingRequest) throw new Error("the injected failure");
        return await engine.request(spec, signal);
      }),
  });
}

for (const id of ["S1/processes", "S1/readers-and-writers"]) {
  void test(`${id}: a case that fails while its peers write files reports its own error`, async () => {
    for (let failingRequest = 1; failingRequest <= 20; failingRequest++) {
      const found = conformanceCases(subjectThatFails(failingRequest)).find((each) => each.id === id);
      await assert.rejects(found.run({ retry: false }), /the injected failure/);
    }
  });
}
