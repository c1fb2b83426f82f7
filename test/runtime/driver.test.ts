import assert from "node:assert/strict";
import { test } from "node:test";
import { loadDriver } from "../../src/runtime/driver.ts";

const driver = (name, imported, more = {}) =>
  loadDriver({ name, minVersion: "2", load: () => import(imported), ...more });

test("a missing, a broken and an outdated driver get different advice", async () => {
  await assert.rejects(driver("absent", "absent"), { code: "CONFIG", message: /npm install absent$/ });
  await assert.rejects(driver("present", "its-dependency"), {
    code: "CONFIG",
    message: /failed to load.*its-dependency/,
  });
  await assert.rejects(driver("old", "node:os", { isSupported: () => false }), {
    code: "CONFIG",
    message: /version 2 or later/,
  });
});
