import assert from "node:assert/strict";
import { test } from "node:test";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { Stage } from "../../engine-kit/stage.ts";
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

test("a cleanup that fails does not replace the case's own error", async (t) => {
  const end = Stage.prototype.end; // oxlint-disable-line typescript/unbound-method
  t.mock.method(Stage.prototype, "end", async function () {
    await end.call(this);
    throw new Error("the cleanup failed");
  });
  const run = (subject) =>
    conformanceCases(subject)
      .find(({ id }) => id === "S1/processes")
      .run({ retry: false });
  await assert.rejects(run(subjectThatFails(1)), /the injected failure/);
  await assert.rejects(run(subjectThatFails(0)), /the cleanup failed/);
});
