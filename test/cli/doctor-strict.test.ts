/** The exit codes of `holdfast doctor`, on a third-party engine that reports the given findings. */
import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { requireKnownChecks } from "../../src/cli/doctor-accept.ts";
import { sample } from "../support/extent.ts";
import { folder, holdfast } from "./command-line.ts";

const module = join((await folder("strict")).path, "engine.mjs");
writeFileSync(
  module,
  `import { registerEngine } from "${import.meta.resolve("../../src/index.ts")}";
  import { memory } from "${import.meta.resolve("../../src/engines/memory/index.ts")}";
  registerEngine("given", () => Object.assign(memory(), { diagnose: async () => JSON.parse(process.env.FINDINGS) }));`,
);

const FLAGS = [[], ["--json"], ["--wait", "0"], ["--strict"], ["--strict", "--json"], ["--strict", "--wait", "0"]];
const survives = { restart: "yes", failover: "not-applicable" };

/** A finding, and the exit code for each of `FLAGS`. */
const ROWS = [
  [{ verdict: "good", survives }, [0, 0, 0, 0, 0, 0]],
  [{ verdict: "good" }, [0, 0, 0, 1, 1, 1]],
  [{ verdict: "good", survives: { restart: "yes" } }, [0, 0, 0, 1, 1, 1]],
  [{ verdict: "unknown", survives }, [0, 0, 0, 1, 1, 1]],
  [{ verdict: "unsafe" }, [1, 1, 0, 1, 1, 1]],
  [{ verdict: "unsafe", pending: true }, [1, 1, 69, 1, 1, 69]],
  [{ verdict: "broken" }, [69, 69, 69, 69, 69, 69]],
] as const;

for (const [finding, codes] of sample(ROWS)) {
  test(`only a store that is printed as safe passes --strict: ${JSON.stringify(finding)}`, async () => {
    const findings = [{ subject: "disk", found: "", advice: "", ...finding }];
    const env = { HOLDFAST_IMPORT: module, HOLDFAST_URL: "given:", FINDINGS: JSON.stringify(findings) };
    for (const [at, flags] of FLAGS.entries()) {
      const { code, stdout, stderr } = await holdfast(["doctor", ...flags], { env }).finished;
      assert.equal(code, codes[at], flags.join(" "));
      assert.equal(stderr.includes("--strict requires"), code === 1 && flags.includes("--strict"));
      if (flags.includes("--json")) assert.deepEqual(JSON.parse(stdout), findings);
      else assert.equal(stdout.includes("Locks are safe"), codes.at(-1) === 0);
    }
  });
}

/** Runs `doctor` on a store that is safe apart from `problems`. */
function examine(problems: readonly object[], flags: string) {
  const findings = [{ subject: "disk", verdict: "good", survives }, ...problems].map((each) => ({
    found: "seen",
    advice: "",
    ...each,
  }));
  const env = { HOLDFAST_IMPORT: module, HOLDFAST_URL: "given:", FINDINGS: JSON.stringify(findings) };
  return holdfast(["doctor", ...flags.split(" ")], { env }).finished;
}

const volatile = { subject: "persistence", verdict: "unsafe", survives: { restart: "no" } };
const custom = { subject: "write cache", verdict: "unknown" };

test("an accepted risk is printed and passes, but is not called safe", async () => {
  const { code, stdout } = await examine([volatile, custom], "--strict --accept persistence --accept write-cache");
  assert.equal(code, 0);
  assert.match(stdout, /^UNSAFE persistence +\(accepted\) seen$/m);
  assert.match(stdout, /^Locks work here\. Accepted risks: persistence, write cache\. .*a restart: no/m);
  assert.doesNotMatch(stdout, /safe/);
  const json = await examine([volatile], "--json --accept persistence --accept disk");
  const marks = JSON.parse(json.stdout).map(({ verdict, accepted }) => `${verdict} ${accepted}`);
  assert.deepEqual([json.code, marks], [0, ["good undefined", "unsafe true"]]);
});

test("--accept excuses no other check, broken store or pending one", async () => {
  assert.equal((await examine([volatile], "--accept replicas")).code, 1);
  assert.equal(
    (await examine([{ ...volatile, verdict: "broken" }], "--accept persistence --accept write-cache")).code,
    69,
  );
  assert.equal((await examine([{ ...volatile, pending: true }], "--accept persistence --wait 0")).code, 69);
});

test("--accept refuses a misspelled check", async () => {
  const builtIn = await holdfast(["doctor", "--accept", "persistance"], { env: { HOLDFAST_URL: "memory:" } }).finished;
  assert.match(builtIn.stderr, /received "persistance"\. Did you mean persistence\?/);
  const thirdParty = await examine([custom], "--accept write-cash");
  assert.match(thirdParty.stderr, /Did you mean write-cache\?/);
  assert.deepEqual([builtIn.code, thirdParty.code], [64, 64]);
});

test("--accept knows every check of the built-in engines", () => {
  const root = join(import.meta.dirname, "../../src");
  const subject = /(?:\b(?:good|unsafe|unknown|broken|configured|notReported)\)?\(\s*|SUBJECT = )"([^"]+)"/g;
  const names = readdirSync(root, { recursive: true, encoding: "utf8" })
    .filter((file) => file.endsWith(".ts"))
    .flatMap((file) => Array.from(readFileSync(join(root, file), "utf8").matchAll(subject), ([, name]) => name));
  assert.ok(names.includes("replica clock"));
  requireKnownChecks(names);
});
