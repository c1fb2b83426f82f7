import assert from "node:assert/strict";
import { resolve } from "node:path";
import { test } from "node:test";
import { connect, diagnose } from "holdfast";
import * as kit from "holdfast-engine-kit";
import * as testing from "holdfast/testing";
import { ownEngine, TRAITS } from "./own-engine.ts";

const url = `own:${resolve("own.db")}`;
const subject: kit.Subject = {
  name: "own",
  traits: TRAITS,
  connect: (defaults) => connect(ownEngine(url), defaults),
  url: () => url,
  preload: new URL("./register.ts", import.meta.url),
  hooks: { connectWithClock: (clock, defaults) => connect(ownEngine(url, clock), defaults) },
};

kit.registerConformance(subject);

test("the doctor reports a working file and a missing one", async () => {
  const verdicts = async (given) => (await diagnose(ownEngine(given))).map((each) => [each.subject, each.verdict]);
  await (await connect(ownEngine(url))).close();
  assert.deepEqual(await verdicts(url), [["round trip", "good"]]);
  assert.deepEqual(await verdicts(`${url}.missing`), [["file", "broken"]]);
});

// The deprecated copy in holdfast/testing. The second file is what Jest loads.
testing.registerConformance(subject, { only: ["S3"] });
const commonJs = await import(new URL("../commonjs/testing/index.js", import.meta.resolve("holdfast/testing")).href);

for (const [format, exported] of Object.entries({ ESM: testing, CommonJS: commonJs.default })) {
  test(`holdfast/testing still exports the kit (${format})`, async () => {
    const missing = Object.keys(kit).filter((name) => exported[name] === undefined);
    assert.deepEqual(missing, ["SimulatedProcess", "SimulatedServer", "SimulatedStore", "World"]);
    const faults = new exported.Faults();
    async function dropBells() {
      faults.bellsDropped = true;
      return async () => {};
    }
    const cases = exported.conformanceCases({ ...subject, hooks: { dropBells } });
    for (const id of ["S2/after-a-crash", "L2/lost-wakeups"]) {
      const found = cases.find((each) => each.id === id);
      assert.equal(found.status, "runs");
      await found.run();
    }
    assert.equal(faults.wakeupsDropped, true);
  });
}
