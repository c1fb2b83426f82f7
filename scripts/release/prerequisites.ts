/** A failed step is final for its commit, so the check does not start on a machine where steps are bound to fail. */
import { execFileSync, spawnSync } from "node:child_process";
import { requireFacility } from "../../servers/facilities.ts";
import { npmCommand } from "../../servers/npm.ts";
import { findCondaManager } from "../../servers/programs.ts";

/** One sentence for each problem with this machine, or with the checkout in `cwd`. */
export function missingPrerequisites(cwd: string = "."): string[] {
  const problems: string[] = [];
  try {
    requireFacility("linux", "root", "namespaces");
  } catch (error) {
    problems.push((error as Error).message);
  }
  if (findCondaManager() === undefined) problems.push("Some servers come from conda-forge. Install micromamba.");
  if (execFileSync("git", ["rev-parse", "--is-shallow-repository"], { cwd, encoding: "utf8" }).trim() === "true")
    problems.push('The tests build earlier releases from the history. Run "git fetch --unshallow".');
  return [...problems, ...packageProblems(cwd)];
}

/** A build with other packages than the commit names is not the build that was checked. */
export function packageProblems(cwd: string = "."): string[] {
  if (spawnSync(...npmCommand(["ls"]), { cwd }).status === 0) return [];
  return ['The installed packages do not match package.json. Run "npm ci".'];
}
