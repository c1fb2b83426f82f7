import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { loadDriverVersion, useDriverVersion } from "./driver-version.ts";

test("import, require and child processes get the selected driver version", async () => {
  assert.equal((await loadDriverVersion("ioredis/package.json", "5.0.0")).version, "5.0.0");
  await useDriverVersion("ioredis", "5.0.0");
  assert.equal((await import("ioredis")).default, await loadDriverVersion("ioredis", "5.0.0"));
  const version = execFileSync(process.execPath, ["-p", 'require("ioredis/package.json").version'], {
    encoding: "utf8",
  });
  assert.equal(version.trim(), "5.0.0");
});
