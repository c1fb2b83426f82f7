/** Every run is saved under its commit, so that the published results cannot omit one. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { emptyResult, type RunIdentity, type RunResult } from "./result.ts";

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

/** Every run of one commit. internals/faults.json is a list of these. */
export interface PublishedRuns {
  readonly commit: string;
  readonly runs: readonly SavedRun[];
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
  return changes === "" ? resolveCommit("HEAD") : undefined;
}

export function resolveCommit(revision: string): string {
  return git("rev-parse", "--verify", "--end-of-options", `${revision}^{commit}`);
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
  save({ ...emptyResult(identity), doubts: ["the run did not finish"] });
  const result = await run().catch((error: unknown) => {
    console.error(error);
    return { ...emptyResult(identity), complaints: [`the run ended without a result: ${String(error)}`] };
  });
  save(result);
  return result;
}

/** Every run of `commit` that is already published or saved in one of `checkouts`, oldest first. */
export function collectRuns(
  commit: string,
  published: readonly PublishedRuns[],
  checkouts: readonly string[],
): SavedRun[] {
  const saved = checkouts.flatMap((checkout) => {
    const cwd = join(checkout, DIRECTORY, commit);
    return globSync("*.json", { cwd }).map((file) => JSON.parse(readFileSync(join(cwd, file), "utf8")) as SavedRun);
  });
  const known = published.find((entry) => entry.commit === commit)?.runs ?? [];
  const byId = new Map([...known, ...saved].map((run) => [run.id, run]));
  return [...byId.values()].toSorted((left, right) => left.startedAt.localeCompare(right.startedAt));
}

/**
 * Puts `added` first. Another commit is dropped only if `added` repeats all of its deployments and scenarios, so
 * repeating just the runs that failed does not remove them.
 */
export function withRuns(published: readonly PublishedRuns[], added: PublishedRuns): PublishedRuns[] {
  const isRepeated = ({ engine, scenario }: SavedRun): boolean =>
    added.runs.some((run) => run.engine === engine && run.scenario === scenario);
  return [added, ...published.filter(({ runs }) => !runs.every(isRepeated))];
}

function git(...args: string[]): string {
  return execFileSync("git", args, { cwd: ROOT, encoding: "utf8" }).trim();
}
