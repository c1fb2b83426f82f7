import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { npmCommand } from "../../servers/npm.ts";

test("npm pack in the engine-kit directory of a fresh clone builds the kit, and changes no tracked file", async () => {
  const { path } = await temporaryDirectory("clone");
  execFileSync("git", ["clone", "--quiet", join(import.meta.dirname, "../.."), path]);
  const options = { cwd: join(path, "engine-kit"), encoding: "utf8" };
  const listing = execFileSync(...npmCommand(["pack", "--json"]), options);
  for (const file of ["index.js", "index.d.ts", "peer-process.js"]) assert.ok(listing.includes(`"dist/${file}"`), file);
  assert.equal(execFileSync("git", ["diff", "--name-only"], options), "");
});
