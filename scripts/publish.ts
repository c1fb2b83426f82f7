/** `npm run release:publish` publishes both packages, if this commit has passed the release check. */
import { parseArgs } from "node:util";
import { readOptions, usage } from "./usage.ts";
import { packTarball } from "./pack.ts";
import { cleanCommit, recordsOf, requireCommittedFiles } from "./release/commit.ts";
import { packageProblems } from "./release/prerequisites.ts";
import { publishTarball } from "./release/registry.ts";
import { refusals } from "./release/report.ts";
import { stepNames } from "./release/steps.ts";

const HELP = `Usage: npm run release:publish -- --repository URL [OPTIONS]
  --repository URL  the web address of this repository, without .git
  --registry URL    another registry than npm's configured one
  --provenance      attest the build, which requires a CI service`;

const isDryRun = process.env["npm_config_dry_run"] === "true";

// package.json calls this file before a plain `npm publish`.
if (process.env["npm_lifecycle_event"] === "prepublishOnly") {
  if (isDryRun) process.exit();
  usage(`npm publish would skip the release check.\n\n${HELP}`);
}

const options = {
  repository: { type: "string", default: "" },
  registry: { type: "string" },
  provenance: { type: "boolean", default: false },
  help: { type: "boolean", short: "h", default: false },
} as const;
const { repository, registry, provenance } = readOptions(HELP, () => parseArgs({ options }));
if (!/^https?:\/\/[^@\s]+(?<!\/|\.git)$/.test(repository)) usage(HELP);
if (isDryRun) usage('release:publish has no dry run. "npm pack --dry-run" lists the files of a package.');

const commit = cleanCommit();
for (const problem of packageProblems()) usage(problem);
const reasons = refusals(recordsOf(commit), stepNames(commit));
if (reasons.length > 0) usage(`${commit} has not passed "npm run release:check":\n${reasons.join("\n")}`);

// A lifecycle script builds each package. If npm were configured to skip it, `dist` would be missing or stale.
process.env["npm_config_ignore_scripts"] = "false";

// Both are packed first, so that a failed build publishes neither.
const tarballs: string[] = [];
for (const directory of [".", "engine-kit"]) {
  const tarball = (await packTarball(directory)) ?? process.exit(1);
  requireCommittedFiles(tarball, directory);
  tarballs.push(tarball);
}
if (cleanCommit() !== commit) usage(`The checkout has left ${commit} during the build.`);
const npmFlags = [
  ...(registry === undefined ? [] : [`--registry=${registry}`]),
  ...(provenance ? ["--provenance"] : []),
];
for (const tarball of tarballs) console.log(await publishTarball(tarball, { repository, commit, npmFlags }));
