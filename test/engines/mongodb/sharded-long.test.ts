/** A sharded cluster, whose routers each have a clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startMongodbRouter } from "../../../servers/mongodb.ts";
import { holdfast } from "../../cli/command-line.ts";
import { assertSameLocks, manager, warningsOf } from "./clients.ts";

test("mongos is refused and fails doctor, but its locks work if the risk is accepted", async (t) => {
  const router = await startMongodbRouter();
  const warnings = warningsOf(t);
  const accepted = new URL(router.url);
  accepted.searchParams.set("accept", "routers");
  const [first, second] = [await manager(t, accepted.href), await manager(t, accepted.href)];
  t.after(() => router.stop());
  assert.deepEqual(warnings, []);
  await assert.rejects(manager(t, router.url), { code: "CONFIG", message: /each router's clock.*accept=routers/ });
  await assertSameLocks(first, second);
  await Promise.all(Array.from({ length: 50 }, (_, n) => first.request(`batched ${n}`, () => {})));
  const { code, stdout } = await holdfast(["doctor"], { env: { HOLDFAST_URL: router.url } }).finished;
  assert.match(stdout, /UNSAFE.*mongos/);
  assert.notEqual(code, 0);
});
