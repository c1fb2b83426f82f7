/** A temporary checkout of one commit. The working tree is never mutated. */
import { execFileSync } from "node:child_process";
import { chmodSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { applyEdits, type Mutant } from "./mutant.ts";

const ROOT = join(import.meta.dirname, "../..");

/** Returns the directory, which is removed at exit. It shares this checkout's packages and servers. */
export async function createSandbox(commit: string): Promise<string> {
  const { path } = await temporaryDirectory("mutants");
  // Some tests run the source as another user.
  chmodSync(path, 0o755);
  execFileSync("git", ["clone", "--quiet", "--shared", "--no-checkout", ROOT, path]);
  execFileSync("git", ["checkout", "--quiet", "--detach", commit], { cwd: path });
  for (const shared of ["node_modules", ".runtimes"]) symlinkSync(join(ROOT, shared), join(path, shared));
  return path;
}

/** Applies the mutants for the duration of `action`. */
export async function withMutants<T>(
  sandbox: string,
  mutants: readonly Mutant[],
  action: () => Promise<T>,
): Promise<T> {
  const originals = new Map<string, string>();
  try {
    for (const [path, edits] of Map.groupBy(mutants, ({ file }) => join(sandbox, file))) {
      const source = readFileSync(path, "utf8");
      originals.set(path, source);
      writeFileSync(path, applyEdits(source, edits));
    }
    return await action();
  } finally {
    for (const [path, source] of originals) writeFileSync(path, source);
  }
}
