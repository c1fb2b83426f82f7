/** The kit ignores a probe that fails, so a broken one would only show as a missing retry. */
import { test } from "node:test";
import { stillPending } from "../../engine-kit/expect.ts";
import { NETWORK_ENGINES } from "../support/stores.ts";
import { subjectsOf } from "./extent.ts";

for (const engine of NETWORK_ENGINES) {
  test(`${engine}: the probe succeeds, and waits for a frozen server`, async (t) => {
    const [subject] = await subjectsOf(engine);
    t.after(() => subject.stop());
    await subject.start();
    await subject.probe();
    await subject.hooks.freezeServer();
    const probing = subject.probe();
    try {
      await stillPending(300, "the probe", probing);
    } finally {
      await subject.hooks.thawServer();
    }
    await probing;
  });
}
