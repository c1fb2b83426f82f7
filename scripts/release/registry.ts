/** Publishes one packed package. The checkout stays as it was checked: what differs on npm is changed in a copy. */
import { execFileSync, spawnSync } from "node:child_process";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { npmCommand } from "../../servers/npm.ts";
import { distTagFor } from "./dist-tag.ts";
import { publishedText } from "./published-text.ts";

/** npm's malware scan typically takes five minutes, but has no upper bound. */
const LISTING_TIMEOUT_MS = 60 * 60_000;
const POLL_INTERVAL_MS = 10_000;

export interface Destination {
  /** The web address of the repository. npm resolves the README's links against it, and provenance must match it. */
  readonly repository: string;
  /** The commit that was packed, which the registry stores as `gitHead`. */
  readonly commit: string;
  /** Options for npm, such as `--registry` or `--provenance`. */
  readonly npmFlags: readonly string[];
  /** How long the registry may take to list the new version. The default is one hour. */
  readonly listingTimeoutMs?: number;
}

/**
 * Resolves to what was done, once the registry lists the version. A version that this commit has published is left
 * alone, so that a half-finished release can be repeated. Rejects if another commit has published it.
 */
export async function publishTarball(tarball: string, destination: Destination): Promise<string> {
  const { repository, commit, npmFlags } = destination;
  const { path: cwd } = await temporaryDirectory("publish");
  execFileSync("tar", ["-xzf", tarball, "--strip-components=1"], { cwd });
  const manifestPath = join(cwd, "package.json");
  const manifest = JSON.parse(readFileSync(manifestPath, "utf8")) as { name: string; version: string };
  const { name, version } = manifest;
  const published = listVersions(name, cwd, npmFlags);
  if (published.includes(version)) {
    const [source = "an unknown commit"] = viewField(`${name}@${version}`, "gitHead", cwd, npmFlags);
    if (source === commit) return `${name}@${version} is already published`;
    throw new Error(`${name}@${version} was published from ${source}, not from ${commit}. Set a new version.`);
  }

  // The scripts refer to files that the package does not contain.
  const changes = { repository: { type: "git", url: `git+${repository}.git` }, gitHead: commit, scripts: undefined };
  writeFileSync(manifestPath, `${JSON.stringify({ ...manifest, ...changes }, null, 2)}\n`);
  for (const page of globSync("**/*.md", { cwd }))
    writeFileSync(join(cwd, page), publishedText(readFileSync(join(cwd, page), "utf8")));
  const tag = distTagFor(version, published);
  // npm may ask for a one-time password.
  execFileSync(...npmCommand(["publish", ...npmFlags, `--tag=${tag}`]), { cwd, stdio: "inherit" });
  await waitUntilListed(name, version, cwd, destination);
  return `${name}@${version}: npm publish --tag=${tag} succeeded`;
}

/**
 * npm hides a new version while it scans it, and may block it. A backport that was published meanwhile would appear to
 * be the highest version, and become `latest`.
 */
async function waitUntilListed(name: string, version: string, cwd: string, destination: Destination): Promise<void> {
  const { npmFlags, listingTimeoutMs = LISTING_TIMEOUT_MS } = destination;
  const deadlineMs = performance.now() + listingTimeoutMs;
  console.log(`Waiting for the registry to list ${name}@${version}.`);
  do {
    try {
      if (listVersions(name, cwd, npmFlags).includes(version)) return;
    } catch (error) {
      // Giving up here would let the next release start too early.
      console.error((error as Error).message);
    }
    await setTimeout(POLL_INTERVAL_MS);
  } while (performance.now() < deadlineMs);
  throw new Error(
    `The registry accepted ${name}@${version}, but does not list it yet. ` +
      `Publish no other version until "npm view ${name}@${version}" shows it, and then repeat this command.`,
  );
}

function listVersions(name: string, cwd: string, npmFlags: readonly string[]): string[] {
  // Without `@latest`, npm looks up its configured tag, and reports a 404 if the package has no such tag.
  return viewField(`${name}@latest`, "versions", cwd, npmFlags);
}

/** Empty after a 404. Any other error throws, because a backport could then be mistaken for the newest release. */
function viewField(spec: string, field: string, cwd: string, npmFlags: readonly string[]): string[] {
  const view = npmCommand(["view", spec, field, "--json", ...npmFlags]);
  const { status, stdout, stderr } = spawnSync(...view, { cwd, encoding: "utf8" });
  if (status === 0 && stdout !== "") return [JSON.parse(stdout) as string | string[]].flat();
  if (/"code": "E404"/.test(stdout)) return [];
  throw new Error(`npm could not read the ${field} of ${spec}: ${stderr}`);
}
