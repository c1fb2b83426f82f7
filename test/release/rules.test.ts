/** The decisions of publishing. check.test.ts has those of the check, and rehearsal-long.test.ts runs the commands. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { globSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { distTagFor } from "../../scripts/release/dist-tag.ts";
import { missingPrerequisites } from "../../scripts/release/prerequisites.ts";
import { publishedText } from "../../scripts/release/published-text.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { requireFacility } from "../../servers/facilities.ts";

test("a shallow history and missing packages are reported before any step runs", async () => {
  const { path } = await temporaryDirectory("checkout");
  execFileSync("git", ["init", "--quiet", path]);
  writeFileSync(join(path, "package.json"), "{}");
  assert.doesNotMatch(missingPrerequisites(path).join(), /unshallow|npm ci/);
  writeFileSync(join(path, "package.json"), JSON.stringify({ dependencies: { pg: "*" } }));
  writeFileSync(join(path, ".git/shallow"), `${"1".repeat(40)}\n`);
  assert.match(missingPrerequisites(path).join(), /unshallow.*npm ci/);
});

test("only the highest stable version becomes latest", () => {
  for (const [version, published, tag] of [
    ["1.0.0", [], "latest"],
    ["1.0.0-rc.1", [], "next"],
    ["1.0.0-rc.2", ["1.0.0-rc.1"], "next"],
    ["1.0.0-rc.9", ["1.0.0-rc.10"], "next-1.0"],
    ["1.0.0-rc.2", ["1.0.0"], "next-1.0"],
    ["1.0.0", ["1.0.0-rc.1"], "latest"],
    ["1.10.0", ["1.9.0"], "latest"],
    ["1.9.1", ["1.9.0", "1.10.0"], "release-1.9"],
    ["1.0.1", ["1.0.0", "2.0.0-rc.1"], "latest"],
    ["1.0.1-rc.1", ["1.0.0", "2.0.0-rc.1"], "next-1.0"],
  ] as const)
    assert.equal(distTagFor(version, published), tag, `${version} after ${String(published)}`);
});

test("published pages install from the registry", () => {
  assert.match(publishedText(readFileSync("README.md", "utf8")), /^npm install holdfast$/m);
  for (const page of globSync(["README.md", "{docs,examples}/**/*.md", "engine-kit/*.md"]))
    assert.equal(
      /.*(not on npm|npm pack\b|holdfast-\S*\.tgz|unpublished -->).*/.exec(
        publishedText(readFileSync(page, "utf8")),
      )?.[0],
      undefined,
      page,
    );
});

test("every action is pinned to a commit, and no checkout keeps its credentials", () => {
  const text = globSync(".github/workflows/*.yml")
    .map((path) => readFileSync(path, "utf8"))
    .join("");
  for (const [, action] of text.matchAll(/uses: ([^.\s]\S*)/g)) assert.match(action, /@[0-9a-f]{40}$/);
  assert.equal(text.match(/persist-credentials: false/g).length, text.match(/actions\/checkout@/g).length);
});

test("the workflows rename the histories that an artifact cannot contain", async () => {
  requireFacility("posix");
  for (const [workflow, kept] of Object.entries({ release: ".runtimes/release-checks", scheduled: "histories" })) {
    const [, command] = /run: (find .*)/.exec(readFileSync(`.github/workflows/${workflow}.yml`, "utf8"));
    const { path: cwd } = await temporaryDirectory("checkout");
    const run = join(cwd, kept, "mysql-maintenance-1");
    mkdirSync(run, { recursive: true });
    writeFileSync(join(run, "cli:1a.jsonl"), "");
    execFileSync("sh", ["-ec", command], { cwd });
    assert.deepEqual(readdirSync(run), ["cli-1a.jsonl"], workflow);
  }
});
