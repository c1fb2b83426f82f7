import assert from "node:assert/strict";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect } from "../../src/index.ts";

test("an engine receives exactly the fields of RequestSpec", async (t) => {
  const engine = memory();
  const request = t.mock.method(engine, "request");
  const locks = await connect(engine);
  await locks.request("a", { waitMs: 60_000, onDeadlock: "reject" }, () => {});
  await locks.close();
  assert.equal(
    Object.keys(request.mock.calls[0]?.arguments[0] ?? {})
      .sort()
      .join(" "),
    "client graceMs isInner limit maxHoldMs minHoldMs mode name progress skipsPause steal storeWaitMs ttlMs value wait weight",
  );
});
