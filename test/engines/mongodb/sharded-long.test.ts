/** A sharded cluster, whose routers each have a clock. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startMongodbRouter } from "../../../servers/mongodb.ts";
import { holdfast } from "../../cli/command-line.ts";
import { assertSameLocks, manager, warningsOf } from "./clients.ts";

test("through mongos, locks work, but connect warns and doctor fails", async (t) => {
  const router = await startMongodbRouter();
  const warnings = warningsOf(t);
  const [first, second] = [await manager(t, router.url), await manager(t, router.url)];
  t.after(() => router.stop());
  assert.match(warnings.join(), /HOLDFAST_UNSAFE_SERVER.*each router's clock/);
  await assertSameLocks(first, second);
  await Promise.all(Array.from({ length: 50 }, (_, n) => first.request(`batched ${n}`, () => {})));
  const { code, stdout } = await holdfast(["doctor"], { env: { HOLDFAST_URL: router.url } }).finished;
  assert.match(stdout, /UNSAFE.*mongos/);
  assert.notEqual(code, 0);
});
