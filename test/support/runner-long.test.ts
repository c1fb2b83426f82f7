/** The test runner, run on small projects with known results. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { readFindings } from "../../scripts/release/findings.ts";
import { affectedWords } from "../../scripts/test-runner/affected.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { requireFacility } from "../../servers/facilities.ts";

const RUNNER = join(import.meta.dirname, "../../scripts/test.ts");
const PRELUDE = `
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { requireProgram } from "${import.meta.resolve("../../servers/programs.ts")}";
import { assumeTiming, timingSensitive } from "${import.meta.resolve("./timing.ts")}";
import { eventually, within } from "${import.meta.resolve("../../engine-kit/expect.ts")}";
import { sample } from "${import.meta.resolve("./extent.ts")}";
const start = () => requireProgram("holdfast-absent", { what: "AbsentDB", brew: "absent" });
const stall = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
let attempts = 0;
const stallsOnce = timingSensitive("why", () => { stall(); assumeTiming(attempts++ > 0, "fast"); });
let server;
`;

async function runProject(files: Record<string, string>, CI = "", flags = [], env = {}) {
  const { path } = await temporaryDirectory("runner");
  mkdirSync(join(path, "test/simulation"), { recursive: true });
  writeFileSync(join(path, "package.json"), '{ "type": "module" }');
  for (const [name, source] of Object.entries(files))
    writeFileSync(join(path, `test/${name}.test.ts`), PRELUDE + source);
  const { status, stdout } = spawnSync(process.execPath, [RUNNER, "--gate", ...flags], {
    cwd: path,
    env: { ...process.env, CI, NODE_TEST_CONTEXT: undefined, HOLDFAST_ALL: undefined, ...env },
    encoding: "utf8",
  });
  const [retries, counts] = stdout.trimEnd().split("\n").slice(-2);
  return { status, stdout, retries, counts, path };
}

test("only an unmet timing assumption that a stall explains is retried", async () => {
  const { status, stdout, retries, counts } = await runProject({
    retries: `
      test("fails once", () => { const seen = fs.existsSync("seen"); fs.writeFileSync("seen", ""); assert.ok(seen); });
      test("assertion", timingSensitive("why", (t, scale) => { stall(); assert.ok(scale > 1); }));
      test("slow once", stallsOnce);
      test("always slow", timingSensitive("why", () => { stall(); assumeTiming(false, "fast"); }));
      test("late without a stall", timingSensitive("why", (t, scale) => assumeTiming(scale > 1, "fast", 60_000)));
      test("no reason", { skip: true });
      describe("mixed", () => { test("missing", start); test("broken", () => assert.fail()); });`,
  });
  assert.deepEqual(
    [status, retries, counts],
    [1, "4 retries of timing-sensitive tests", "1 passed, 6 failed, 1 skipped"],
    stdout,
  );
});

test("for the release check, only a timeout or a failed setup is inconclusive", async () => {
  const never = "new Promise((resolve) => setTimeout(resolve, 2000))";
  const inconclusive = {
    within: `describe("suite", () => { test("a", () => within(10, "it", ${never})); });`,
    eventually: `test("a", () => eventually(10, "it", () => false));`,
    timeout: `test("a", { timeout: 10 }, () => ${never});`,
    late: `test("a", timingSensitive("why", () => assumeTiming(false, "fast", 60_000)));`,
    setup: `describe("suite", () => { before(() => { throw new Error("no server"); }); test("a", () => {}); });`,
  };
  const failed = {
    wrong: `test("a", () => assert.equal(2, 1, "it took longer than 10 ms"));`,
    both: `${inconclusive.eventually} test("b", () => assert.fail());`,
    error: `test("a", () => { throw new Error("timed out"); });`,
    hook: `describe("suite", () => { after(() => assert.fail()); test("a", () => {}); });`,
    crash: `${inconclusive.eventually} test("b", () => process.exit(1));`,
    uncaught: `test("a", () => void setTimeout(() => assert.fail(), 50));`,
    unexplained: `test("a", { skip: true });`,
  };
  const results = join((await temporaryDirectory("results")).path, "results.jsonl");
  await runProject({ ...inconclusive, ...failed, passes: `test("a", () => {});` }, "true", [`--results=${results}`]);
  const findings = readFindings(results);
  assert.equal(findings.pop().kind, "summary");
  const expected = Object.entries({ inconclusive, failed }).flatMap(([kind, files]) =>
    Object.keys(files).map((name) => `${kind} test/${name}.test.ts`),
  );
  assert.deepEqual(new Set(findings.map(({ kind, file }) => `${kind} ${file}`)), new Set(expected));
});

test("the closing lines give the start of each error on one line", async () => {
  const { stdout } = await runProject({
    a: `test("broken", () => { throw new Error("one\\n\\n" + "x".repeat(999)); });`,
  });
  assert.equal(stdout.trimEnd().split("\n").at(-3), `failed: test/a.test.ts: broken (one ${"x".repeat(296)})`);
  assert.match(stdout, /^when test\/a.test.ts failed: load average .*; running test\/a.test.ts$/m);
});

test("the closing lines give the start and the end of a failed hook's error", async () => {
  const failing = (message) =>
    `describe("suite", () => { before(() => { throw new Error(${message}); }); test("a", () => {}); });`;
  const { stdout } = await runProject({
    short: failing(`"no server"`),
    verbose: failing(`"start\\n" + "x".repeat(999) + "\\nend"`),
  });
  assert.match(stdout, /^failed: test\/short.test.ts: suite \(failed running before hook: Error: no server\)$/m);
  assert.match(stdout, /^failed: test\/verbose.test.ts: suite \(.*: Error: start x{287} \.\.\. x{296} end\)$/m);
});

test("a retry on every engine, or in consecutive runs, is a failure", async () => {
  const a = `test("case", stallsOnce);`;
  const everywhere = await runProject({ a, b: a, c: a });
  const twice = await runProject({ a }, "", ["--repeat", "2"]);
  const once = await runProject({ a, b: a, c: `test("case", () => {});` });
  assert.match(everywhere.stdout, /case \(retried on every engine\)/);
  assert.match(twice.stdout, /case \(retried in consecutive runs\)/);
  assert.deepEqual([everywhere.status, twice.status, once.status], [1, 1, 0]);
});

test("--repeat runs a file several times, and --stall pauses it", async () => {
  const a = `test("is paused", async (t) => {
    const wait = t.mock.method(Atomics, "wait");
    await new Promise((resolve) => setTimeout(resolve, 1600));
    assert.ok(wait.mock.callCount() > 0);
  });`;
  assert.equal((await runProject({ a }, "", ["--repeat", "2", "--stall"])).counts, "2 passed, 0 failed, 0 skipped");
  assert.equal((await runProject({ a }, "", ["--repeat", "0"])).status, 2);
});

test("samples rotate, and the closing lines count what was left out", async () => {
  const files = { a: `for (const row of sample(["x", "y", "z"], 2)) test("row " + row, () => {});`, "b-long": "" };
  for (const [HOLDFAST_ROTATION, rows] of Object.entries({ 0: "row x,row y", 1: "row z,row x" })) {
    const { stdout } = await runProject(files, "", [], { HOLDFAST_ROTATION });
    assert.equal(stdout.match(/row \w/g).join(), rows);
    assert.ok(stdout.includes(`HOLDFAST_ROTATION=${HOLDFAST_ROTATION}\nomitted (1): long files`), stdout);
    assert.match(stdout, /^omitted \(1\): tests.*\n {2}in test\/a.test.ts \(1\)$/m);
  }
});

test("a missing server is a listed skip, wherever the test starts it", async () => {
  const hooks = `before(async () => { server = await start(); }); after(() => server.stop());`;
  const { status, stdout, counts } = await runProject({
    module: `await start();`,
    late: `test("a", () => {}); await start();`,
    // The interval stands for another server that did start.
    hook: `setInterval(() => {}, 1000); ${hooks} test("a", () => {}); describe("suite", () => { test("b", () => {}); });`,
    suite: `describe("outer", () => { ${hooks} describe("inner", () => { test("a", () => {}); }); }); test("b", () => {});`,
  });
  assert.deepEqual([status, counts], [0, "2 passed, 0 failed, 5 skipped"], stdout);
  assert.match(stdout, /^skipped \(5\): AbsentDB\. Install it with "brew install absent"\.$/m);
});

test("a missing server is a failure in CI", async () => {
  const { status, counts } = await runProject(
    { ci: `test("a", start); test("b", { skip: "not applicable" }); test("c", () => {});` },
    "true",
  );
  assert.deepEqual([status, counts], [1, "1 passed, 1 failed, 1 skipped"]);
});

test("a filter matches whole words, and selects long files only with --all", async () => {
  const files = { cli: "", client: "", "cli-long": "" };
  const listed = async (...flags) =>
    (await runProject(files, "", ["--list", "cli", ...flags])).stdout.trim().split("\n");
  assert.deepEqual(await listed(), ["test/cli.test.ts"]);
  assert.deepEqual(await listed("--all"), ["test/cli-long.test.ts", "test/cli.test.ts"]);
});

test("a simulation runs at the lowest priority, and its failure counts", async () => {
  const report = `test("priority", () => assert.fail("priority " + process.getBuiltinModule("node:os").getPriority()));`;
  const { status, stdout, counts } = await runProject({ "simulation/a": report });
  assert.deepEqual([status, counts], [1, "0 passed, 1 failed, 0 skipped"], stdout);
  assert.match(stdout, /priority 19/);
});

test("the recorded CPU time of a file includes its child processes, and orders later runs", async () => {
  requireFacility("linux");
  const work = "while (process.cpuUsage().user < 2e6);";
  const forks = `
    import { execFileSync } from "node:child_process";
    const output = execFileSync(process.execPath, [...process.execArgv, "-e", "${work}"]);
    test("the child prints nothing", () => assert.equal(String(output), ""));`;
  const { status, stdout, path } = await runProject({ a: `test("a", () => {});`, b: forks }, "", ["--record-times"]);
  assert.equal(status, 0, stdout);
  const recorded = join(path, ".runtimes/cpu-times.json");
  const times = JSON.parse(readFileSync(recorded, "utf8"));
  assert.ok(times["test/b.test.ts"] >= 2, JSON.stringify(times));
  const list = () => spawnSync(process.execPath, [RUNNER, "--gate", "--list"], { cwd: path, encoding: "utf8" }).stdout;
  assert.equal(list(), "test/a.test.ts\ntest/b.test.ts\n");
  cpSync(recorded, join(path, "test/cpu-times.json"));
  assert.equal(list(), "test/b.test.ts\ntest/a.test.ts\n");
});

test("the shards together run each file once", async () => {
  const files = Object.fromEntries(["a", "b", "c"].map((name) => [name, `test("only ${name}", () => {});`]));
  const ran = async (shard) => (await runProject(files, "", ["--shard", shard])).stdout.match(/only \w/g)?.sort();
  assert.deepEqual([await ran("1/2"), await ran("2/2")], [["only a", "only c"], ["only b"]]);
  assert.equal((await runProject(files, "", ["--shard", "3/2"])).status, 2);
});

test("a change selects the tests of its area, and a shared or unknown file selects all", () => {
  assert.deepEqual(affectedWords(["src/engines/redlock/node.ts", "test/a/b.test.ts"]), [
    "redlock",
    "architecture",
    "api-report",
    "test/a/b.test.ts",
  ]);
  for (const file of [
    "src/core/locks/holds/hold.ts",
    "src/engines/memory/space.ts",
    "servers/redis.ts",
    "package.json",
  ])
    assert.equal(affectedWords(["src/cli/ls.ts", file]), undefined, file);
});

test("an assertion whose values cannot be serialized is reported", async () => {
  const { status, stdout, counts } = await runProject({
    functions: `test("a", () => assert.deepEqual([{ destroy() {} }], []));`,
  });
  assert.deepEqual([status, counts], [1, "0 passed, 1 failed, 0 skipped"], stdout);
});
