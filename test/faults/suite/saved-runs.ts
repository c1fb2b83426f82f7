/** Every run is saved under its commit, so that a later run cannot hide one that did not pass. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, renameSync, writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { emptyResult, type RunIdentity, type RunResult, unfinishedResult } from "./result.ts";

const ROOT = join(import.meta.dirname, "../../..");
/** Relative to a checkout. */
const DIRECTORY = ".runtimes/fault-runs";

export interface SavedRun extends RunResult {
  readonly id: string;
  readonly startedAt: string;
  readonly machine: string;
  /** The command-line options that narrowed or changed the run. */
  readonly flags: string;
}

/** The commit of this checkout, or undefined if it has none or its code differs from it. */
export function testedCommit(): string | undefined {
  if (!existsSync(join(ROOT, ".git"))) return undefined;
  const changes = git(
    "status",
    "--porcelain",
    "--",
    "src",
    "servers",
    "scripts",
    "engine-kit",
    "test",
    "package*.json",
  );
  return changes === "" ? git("rev-parse", "HEAD") : undefined;
}

/** Saves a run before it starts and again when it ends, so that one that is interrupted or throws is listed too. */
export async function runAndSave(
  identity: RunIdentity & Pick<SavedRun, "flags">,
  { commit = "uncommitted", checkout = ROOT }: { commit?: string | undefined; checkout?: string },
  run: () => Promise<RunResult>,
): Promise<RunResult> {
  const [id, startedAt] = [randomUUID(), new Date().toISOString()];
  const { platform, arch, versions } = process;
  const machine = `${platform} ${arch} with ${availableParallelism()} cores and Node.js ${versions.node}`;
  const directory = join(checkout, DIRECTORY, commit);
  const save = (result: RunResult): void => {
    const saved: SavedRun = { id, startedAt, machine, flags: identity.flags, ...result };
    writeFileSync(join(directory, id), JSON.stringify(saved));
    renameSync(join(directory, id), join(directory, `${id}.json`));
  };
  mkdirSync(directory, { recursive: true });
  save({ ...emptyResult(identity), doubts: [{ about: "safety", text: "the run did not finish" }] });
  const result = await run().catch((error: unknown) => {
    console.error(error);
    return unfinishedResult(identity, String(error));
  });
  save(result);
  return result;
}

function git(...args: string[]): string {
  return execFileSync("git", args, { cwd: ROOT, encoding: "utf8" }).trim();
}
