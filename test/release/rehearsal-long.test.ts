/**
 * The owner's steps, in a copy of the checkout and against a private registry on loopback that has no upstream. With
 * `HOLDFAST_REAL_RECORD=1`, the copy is a clone of this commit, and publishing is decided by its real release check.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync, renameSync, rmSync, unlinkSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import manifest from "../../package.json" with { type: "json" };
import { recordsOf } from "../../scripts/release/commit.ts";
import { recordFindings } from "../../scripts/release/findings.ts";
import { publishTarball } from "../../scripts/release/registry.ts";
import { saveReport } from "../../scripts/release/report.ts";
import { stepNames } from "../../scripts/release/steps.ts";
import { installPackage } from "../../servers/npm.ts";
import { freePort, startProcess, temporaryDirectory } from "../../servers/server-process.ts";
import { copySource, ROOT } from "../consumers/packed.ts";

const USES_REAL_RECORD = process.env.HOLDFAST_REAL_RECORD === "1";

const tool = async (name, version) => join(await installPackage(name, version), "node_modules/.bin", name);
const [verdaccio, npm12, pnpm, bun] = await Promise.all([
  tool("verdaccio", "6.10.4"),
  tool("npm", "12.2.3"),
  tool("pnpm", "10.20.0"),
  tool("bun", "1.4.5"),
]);

const { path: home } = await temporaryDirectory("rehearsal");
const address = `127.0.0.1:${await freePort()}`;
const registry = `http://${address}/`;
const repository = `${registry}rehearsal`;
// Publishing blocks this thread, which then misses that the registry has closed an idle connection.
const NO_KEEP_ALIVE = { connection: "close" };
const get = (path) => fetch(registry + path, { headers: NO_KEEP_ALIVE });
const config = {
  storage: join(home, "storage"),
  auth: { htpasswd: { file: join(home, "users") } },
  packages: { "**": { access: "$all", publish: "$authenticated" } },
  web: { enable: false },
};
writeFileSync(join(home, "config.yaml"), JSON.stringify(config));
const server = await startProcess({
  name: "verdaccio",
  command: verdaccio,
  args: ["--config", join(home, "config.yaml"), "--listen", address],
  ready: async () => (await get("-/ping")).ok,
});
after(() => server.stop());
const login = await fetch(`${registry}-/user/org.couchdb.user:owner`, {
  method: "PUT",
  headers: { ...NO_KEEP_ALIVE, "content-type": "application/json" },
  body: JSON.stringify({ name: "owner", password: "rehearsal-password" }),
});

const run = async (cwd, program, ...args) => (await promisify(execFile)(program, args, { cwd })).stdout;

const checkout = join(home, "checkout");
if (USES_REAL_RECORD) await run(ROOT, "git", "clone", "--quiet", ".", checkout);
else {
  copySource(checkout);
  await run(ROOT, "cp", "-R", "test", "servers", "bench", "package-lock.json", ".gitignore", checkout);
  // Publishing refuses the packages of another checkout.
  unlinkSync(join(checkout, "node_modules"));
}
await run(checkout, "npm", "ci", "--prefer-offline", "--no-audit");

const { token } = await login.json();
// From here on, no tool knows another registry or the user's credentials.
const npmrc = `registry=${registry}\n//${address}/:_authToken=${token}\nloglevel=error\nupdate-notifier=false\naudit=false\n`;
writeFileSync(join(home, ".npmrc"), npmrc);
for (const name of Object.keys(process.env)) if (name !== "PATH") delete process.env[name];
Object.assign(process.env, { HOME: home, npm_config_registry: registry, npm_config_userconfig: join(home, ".npmrc") });
const destination = { repository, commit: "a".repeat(40), npmFlags: [`--registry=${registry}`] };

const packument = async (name) => await (await get(name)).json();

// Without an upstream, the registry needs its own copy of each dependency.
for (const name of Object.keys(manifest.dependencies)) {
  await run(join(ROOT, "node_modules"), "tar", "-czf", join(home, "dependency.tgz"), name);
  await publishTarball(join(home, "dependency.tgz"), destination);
}

if (!USES_REAL_RECORD) {
  await run(checkout, "git", "init");
  await run(checkout, "git", "add", ".");
  await run(checkout, "git", "-c", "user.name=owner", "-c", "user.email=owner@localhost", "commit", "-qm", "Release");
}
const head = (await run(checkout, "git", "rev-parse", "HEAD")).trim();
const records = join(checkout, recordsOf(head));
const publish = (...npmFlags) =>
  run(checkout, "npm", "run", "release:publish", ...npmFlags, "--", "--repository", repository, "--registry", registry);

const status = () => run(checkout, "npm", "run", "release:check", "--", "--status");

/** The check itself is too slow for a test, so the copy gets the report of one. */
function recordCheck(lastVerdict) {
  const steps = stepNames(head);
  const directory = join(records, "rehearsal");
  rmSync(records, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const attempts = steps.map((step) => {
    return { step, verdict: step === steps.at(-1) ? lastVerdict : "passed", findings: [], seconds: 0 };
  });
  saveReport(directory, { commit: head, startedAt: "", seconds: 0, steps, attempts });
  if (lastVerdict === "failed") recordFindings(join(directory, "step.jsonl"), [{ kind: "failed", text: "S1" }]);
}

test("nothing is published without a complete release check", async () => {
  for (const cwd of [checkout, join(checkout, "engine-kit")])
    await assert.rejects(run(cwd, "npm", "publish", "--registry", registry), /would skip the release check/);
  await assert.rejects(publish(), /no check of this commit has passed/);
  for (const [verdict, reason] of [
    ["inconclusive", /no check of this commit has passed/],
    ["failed", /failed: S1/],
  ]) {
    recordCheck(verdict);
    await assert.rejects(publish(), reason);
    await assert.rejects(status(), { code: 1, stdout: reason });
  }
  await assert.rejects(run(checkout, "npm", "run", "release:check"), {
    code: 1,
    stdout: /published:\n {2}failed: S1\n$/,
  });
  recordCheck("passed");
  await assert.rejects(publish("--dry-run"), /has no dry run/);
  await run(checkout, "git", "config", "status.showUntrackedFiles", "no");
  writeFileSync(join(checkout, "docs/unchecked.md"), "");
  await assert.rejects(publish(), /requires a clean checkout/);
  await run(checkout, "git", "clean", "-f", "docs");
  assert.equal((await get("holdfast")).status, 404);
});

test("nothing is published if the installed packages differ from the commit's", async (t) => {
  recordCheck("passed");
  const [installed, removed] = [join(checkout, "node_modules/pg"), join(home, "pg")];
  renameSync(installed, removed);
  t.after(() => renameSync(removed, installed));
  await assert.rejects(publish(), /Run "npm ci"/);
  assert.equal((await get("holdfast")).status, 404);
});

test("a file that git ignores is not published", async (t) => {
  recordCheck("passed");
  const stray = join(checkout, "examples/locks.db");
  writeFileSync(stray, "");
  t.after(() => rmSync(stray));
  await assert.rejects(publish(), /not committed.*examples\/locks\.db/s);
  assert.equal((await get("holdfast")).status, 404);
});

test("a checked commit publishes both packages, with a README for npm", async () => {
  if (USES_REAL_RECORD) {
    rmSync(records, { recursive: true, force: true });
    cpSync(join(ROOT, recordsOf(head)), records, { recursive: true });
  } else recordCheck("passed");
  assert.match(await status(), / may be published\.\n$/);
  // Many developers configure npm to ignore scripts, which must not skip the build.
  await run(checkout, "rm", "-rf", "dist", "engine-kit/dist");
  await publish("--ignore-scripts");
  for (const name of ["holdfast", "holdfast-engine-kit"]) {
    const published = (await packument(name)).versions[manifest.version];
    assert.deepEqual([published.repository.url, published.gitHead], [`git+${repository}.git`, head]);
  }
  const { readme } = await packument("holdfast");
  assert.match(readme, /^npm install holdfast$/m);
  assert.doesNotMatch(readme, /not on npm/);
  assert.equal(await run(checkout, "git", "status", "--porcelain"), "");
});

for (const [name, installer, runtime] of [
  ["npm", "npm", "node"],
  ["pnpm", pnpm, "node"],
  ["Bun", bun, bun],
]) {
  test(`${name} installs both packages, and the README's example runs`, async () => {
    const project = join(home, name);
    mkdirSync(project);
    writeFileSync(join(project, "package.json"), "{}");
    await run(project, installer, "add", "--registry", registry, "holdfast", "holdfast-engine-kit");
    const readme = readFileSync(join(project, "node_modules/holdfast/README.md"), "utf8");
    writeFileSync(join(project, "example.mjs"), /```js\n([^]*?)```/.exec(readme)[1]);
    assert.match(await run(project, runtime, "example.mjs"), /token \d+/);
    assert.ok((await run(project, "node_modules/.bin/holdfast", "--version")).includes(manifest.version));
    writeFileSync(join(project, "kit.mjs"), 'console.log(Object.keys(await import("holdfast-engine-kit")));');
    assert.match(await run(project, runtime, "kit.mjs"), /conformance/i);
  });
}

/** Publishes an empty package. */
async function publishEmpty(name, version, { commit = destination.commit, flags = [], listingTimeoutMs } = {}) {
  mkdirSync(join(home, "package"), { recursive: true });
  writeFileSync(join(home, "package/package.json"), JSON.stringify({ name, version }));
  await run(home, "tar", "-czf", "empty.tgz", "package");
  const npmFlags = [...destination.npmFlags, ...flags];
  return await publishTarball(join(home, "empty.tgz"), { repository, commit, npmFlags, listingTimeoutMs });
}

test("a prerelease, a backport or a repeated release does not move latest", async () => {
  for (const version of ["1.0.0-rc.1", "1.0.0", "1.1.0", "2.0.0-rc.1", "1.0.1", "1.0.0"])
    await publishEmpty("tags", version);
  assert.deepEqual((await packument("tags"))["dist-tags"], {
    latest: "1.1.0",
    next: "2.0.0-rc.1",
    "release-1.0": "1.0.1",
  });
});

test("a backport does not move latest if npm is configured with another default tag", async () => {
  await publishEmpty("configured", "1.1.0");
  await publishEmpty("configured", "1.0.1", { flags: ["--tag=beta"] });
  assert.equal((await packument("configured"))["dist-tags"].latest, "1.1.0");
});

/** Resolves to the flags that make npm publish through the proxy. */
async function startScanningProxy(t, hiddenReads) {
  const proxy = new Worker(new URL("scanning-proxy.ts", import.meta.url), { workerData: { registry, hiddenReads } });
  t.after(() => proxy.terminate());
  const [port] = await once(proxy, "message");
  return [`--registry=http://127.0.0.1:${port}/`, `--//127.0.0.1:${port}/:_authToken=${token}`];
}

test("a backport does not move latest if the registry was slow to list the preceding release", async (t) => {
  const flags = await startScanningProxy(t, 1);
  await publishEmpty("scanned", "1.1.0", { flags, listingTimeoutMs: 120_000 });
  await publishEmpty("scanned", "1.0.1");
  assert.deepEqual((await packument("scanned"))["dist-tags"], { latest: "1.1.0", "release-1.0": "1.0.1" });
  await publishEmpty("scanned", "1.2.0", { flags, listingTimeoutMs: 120_000 });
  assert.match(await publishEmpty("scanned", "1.1.1"), /--tag=release-1\.1/);
});

test("a release fails if the registry accepts it but never lists it", async (t) => {
  const flags = await startScanningProxy(t, Infinity);
  await assert.rejects(publishEmpty("blocked", "1.0.0", { flags, listingTimeoutMs: 1 }), /does not list it yet/);
});

test("only the same commit can complete a half-finished release", async () => {
  await publishEmpty("half", "1.0.0");
  assert.match(await publishEmpty("half", "1.0.0"), /already published/);
  await assert.rejects(publishEmpty("half", "1.0.0", { commit: "b".repeat(40) }), /Set a new version/);
});

test("npm 12, whose JSON output differs, completes a release and publishes a backport", async (t) => {
  const { PATH } = process.env;
  process.env.PATH = dirname(npm12) + delimiter + PATH;
  t.after(() => (process.env.PATH = PATH));
  assert.equal(await run(home, "npm", "--version"), "12.2.3\n");
  await publishEmpty("twelve", "1.1.0");
  assert.match(await publishEmpty("twelve", "1.1.0"), /already published/);
  await publishEmpty("twelve", "1.0.1");
  assert.deepEqual((await packument("twelve"))["dist-tags"], { latest: "1.1.0", "release-1.0": "1.0.1" });
});
