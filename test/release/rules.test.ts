/** The decisions of the release check and of publishing. rehearsal-long.test.ts runs the commands. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { describeAttempt, readAttempts, runStep, stateOf } from "../../scripts/release/attempts.ts";
import { distTagFor } from "../../scripts/release/dist-tag.ts";
import { missingPrerequisites } from "../../scripts/release/prerequisites.ts";
import { publishedText } from "../../scripts/release/published-text.ts";
import { releaseSteps } from "../../scripts/release/steps.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { requireFacility } from "../../servers/facilities.ts";

const stepOf = (program) => ({ name: "step", args: ["-e", program], inconclusiveCode: 3 });

test("only an inconclusive step stays pending, and a later pass does not replace a failure", async () => {
  const { path } = await temporaryDirectory("attempts");
  const states = [];
  for (const code of [3, 0, 1, 0]) {
    await runStep(stepOf(`process.exit(${code})`), path, new AbortController().signal, () => {});
    states.push(stateOf(stepOf(""), readAttempts(path)));
  }
  assert.deepEqual(states, ["pending", "passed", "failed", "failed"]);
  assert.deepEqual(
    readAttempts(path).map(({ verdict }) => verdict),
    ["inconclusive", "passed", "failed", "passed"],
  );
});

test("a step does not count if it is interrupted or the checkout changes", async () => {
  requireFacility("posix");
  const { path } = await temporaryDirectory("attempts");
  await runStep(stepOf("setInterval(() => {}, 1000)"), path, AbortSignal.timeout(1), () => {});
  await assert.rejects(
    runStep(stepOf(""), path, new AbortController().signal, () => assert.fail("changed")),
    /changed/,
  );
  assert.deepEqual(
    readAttempts(path).map(({ verdict }) => verdict),
    ["interrupted", "interrupted"],
  );
  assert.equal(stateOf(stepOf(""), readAttempts(path)), "pending");
});

test("a failure before an interruption counts, and one that the interruption causes does not", async () => {
  requireFacility("posix");
  for (const [line, state] of [
    ["failed: a test", "failed"],
    ["passed: a test", "pending"],
  ]) {
    const { path } = await temporaryDirectory("attempts");
    const step = stepOf(`
      process.on("SIGTERM", () => { console.log("failed: a killed test"); process.exit(1); });
      console.log("${line}");
      setInterval(() => {}, 1000);`);
    const interruption = new AbortController();
    const attempt = runStep(step, path, interruption.signal, () => {});
    const [{ log }] = readAttempts(path);
    await eventually(30_000, "the first result", () => readFileSync(log, "utf8").includes(line));
    const stateAfterCrash = stateOf(step, readAttempts(path));
    interruption.abort();
    await attempt;
    assert.match(readFileSync(log, "utf8"), /a killed test/);
    assert.deepEqual([stateAfterCrash, stateOf(step, readAttempts(path))], [state, state]);
  }
});

test("a step that fails and changes the checkout has failed", async () => {
  const { path } = await temporaryDirectory("attempts");
  const step = stepOf("process.exit(1)");
  await assert.rejects(
    runStep(step, path, new AbortController().signal, () => assert.fail("changed")),
    /changed/,
  );
  assert.equal(stateOf(step, readAttempts(path)), "failed");
});

test("a step that hangs fails", async () => {
  requireFacility("posix");
  const { path } = await temporaryDirectory("attempts");
  const step = { ...stepOf("for (;;);"), timeoutMs: 100 };
  const { verdict } = await runStep(step, path, new AbortController().signal, () => {});
  assert.equal(verdict, "failed");
});

test("a step that passed still shows its inconclusive fault runs", async () => {
  const { path } = await temporaryDirectory("attempts");
  const step = stepOf(`console.log("a test\\nskipped (1): inconclusive: redis\\n9 passed, 0 failed, 1 skipped")`);
  const text = describeAttempt(await runStep(step, path, new AbortController().signal, () => {}));
  assert.deepEqual(text.split("\n  ").slice(1), ["skipped (1): inconclusive: redis", "9 passed, 0 failed, 1 skipped"]);
});

test("an interruption also stops the processes that a step has started", { timeout: 30_000 }, async (t) => {
  requireFacility("posix");
  const { path } = await temporaryDirectory("attempts");
  const server = createServer().listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const descendant = `net.connect(${server.address().port}, "127.0.0.1").resume()`;
  const step = stepOf(`child_process.spawn(process.execPath, ["-e", ${JSON.stringify(descendant)}])`);
  const interruption = new AbortController();
  const attempt = runStep(step, path, interruption.signal, () => {});
  const [socket] = await once(server, "connection");
  t.after(() => socket.destroy());
  interruption.abort();
  await once(socket.resume(), "close");
  assert.equal((await attempt).verdict, "interrupted");
});

test("a shallow history and missing packages are reported before any step runs", async () => {
  const { path } = await temporaryDirectory("checkout");
  execFileSync("git", ["init", "--quiet", path]);
  writeFileSync(join(path, "package.json"), "{}");
  assert.doesNotMatch(missingPrerequisites(path).join(), /unshallow|npm ci/);
  writeFileSync(join(path, "package.json"), JSON.stringify({ dependencies: { pg: "*" } }));
  writeFileSync(join(path, ".git/shallow"), `${"1".repeat(40)}\n`);
  assert.match(missingPrerequisites(path).join(), /unshallow.*npm ci/);
});

test("a step inherits no seed, and may skip no server", async () => {
  const { path } = await temporaryDirectory("attempts");
  process.env.HOLDFAST_SEED = "1";
  const step = stepOf("console.log(`${process.env.HOLDFAST_SEED} ${process.env.CI}`)");
  const { log } = await runStep(step, path, new AbortController().signal, () => {});
  assert.equal(readFileSync(log, "utf8"), "undefined true\n");
});

test("every attempt at a step has the same seed, and another commit has new ones", () => {
  requireFacility("linux");
  const seedsOf = (commit) =>
    releaseSteps(commit).flatMap(({ args }) => args.filter((arg) => /^--(seed|from)=/.test(arg)));
  const [first, repeated, other] = ["a", "a", "b"].map((digit) => seedsOf(digit.repeat(40)));
  assert.notEqual(first.length, 0);
  assert.deepEqual(repeated, first);
  assert.equal(new Set([...first, ...other]).size, 2 * first.length);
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
