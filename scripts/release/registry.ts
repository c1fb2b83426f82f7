/** Publishes one packed package. The checkout stays as it was checked: what differs on npm is changed in a copy. */
import { execFileSync, spawnSync } from "node:child_process";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { npmCommand } from "../../servers/npm.ts";
import { distTagFor } from "./dist-tag.ts";
import { publishedText } from "./published-text.ts";

export interface Destination {
  /** The web address of the repository. npm resolves the README's links against it, and provenance must match it. */
  readonly repository: string;
  /** The commit that was packed, which the registry stores as `gitHead`. */
  readonly commit: string;
  /** Options for npm, such as `--registry` or `--provenance`. */
  readonly npmFlags: readonly string[];
}

/**
 * Resolves to what was done. A version that this commit has published is left alone, so that a half-finished release
 * can be repeated. Rejects if another commit has published it.
 */
export async function publishTarball(tarball: string, { repository, commit, npmFlags }: Destination): Promise<string> {
  const { path: cwd } = await temporaryDirectory("publish");
  execFileSync("tar", ["-xzf", tarball, "--strip-components=1"], { cwd });
  const manifestPath = join(cwd, "package.json");
  const manifest = JSON.parse(readFileSync(manifestPath, "utf8")) as { name: string; version: string };
  const { name, version } = manifest;
  // Without `@latest`, npm looks up its configured tag, and reports a 404 if the package has no such tag.
  const published = viewField(`${name}@latest`, "versions", cwd, npmFlags);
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
  return `${name}@${version}: npm publish --tag=${tag} succeeded`;
}

/** Empty after a 404. Any other error throws, because a backport could then be mistaken for the newest release. */
function viewField(spec: string, field: string, cwd: string, npmFlags: readonly string[]): string[] {
  const view = npmCommand(["view", spec, field, "--json", ...npmFlags]);
  const { status, stdout, stderr } = spawnSync(...view, { cwd, encoding: "utf8" });
  if (status === 0 && stdout !== "") return [JSON.parse(stdout) as string | string[]].flat();
  if (/"code": "E404"/.test(stdout)) return [];
  throw new Error(`npm could not read the ${field} of ${spec}: ${stderr}`);
}
