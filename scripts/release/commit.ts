/** The commit that is being checked or published. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { usage } from "../usage.ts";

/** Exits if the checkout differs from its commit, because a result would then describe other code. */
export function cleanCommit(): string {
  const changes = git("status", "--porcelain", "--untracked-files=normal");
  if (changes !== "") usage(`A release requires a clean checkout. Commit or remove these changes:\n${changes}`);
  return git("rev-parse", "HEAD");
}

/** Exits unless every file outside `dist` is committed. npm also packs files that git ignores, such as a `.env`. */
export function requireCommittedFiles(tarball: string, packageDirectory: string): void {
  const committed = new Set(git("-C", packageDirectory, "ls-files").split("\n"));
  const listing = execFileSync("tar", ["-tzf", tarball], { encoding: "utf8" }).trimEnd();
  const packed = listing.split("\n").map((path) => path.replace(/^package\//, ""));
  const stray = packed.filter((path) => !path.startsWith("dist/") && !committed.has(path));
  if (stray.length > 0) usage(`The package has files that are not committed. Remove them:\n${stray.join("\n")}`);
}

export function recordsOf(commit: string): string {
  return join(".runtimes", "release-checks", commit);
}

function git(...args: string[]): string {
  return execFileSync("git", args, { encoding: "utf8" }).trimEnd();
}
