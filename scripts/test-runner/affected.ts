/**
 * Maps changed files to the tests that are likely to notice. Imports cannot decide this, because nearly every test reaches every engine
 * through `connect`. A file that no rule covers selects all tests.
 */
import { execFileSync } from "node:child_process";

/** The first matching rule applies. Its words select test files as on the command line; `$1` is the pattern's first group. */
const RULES: readonly (readonly [RegExp, string])[] = [
  [/^(test\/.+\.test\.ts)$/, "$1"],
  [/^docs\/(api\.txt|reference\/)/, "api-report docs"],
  [/^examples\/service\//, "service docs"],
  [/\.md$|^(docs|examples|internals)\//, "docs guide incidents faults/page"],
  [/^src\/(?:engines|clients)\/redis\//, "redis redlock"],
  [/^src\/(?:engines|clients)\/(postgres|mysql|sql)\//, "postgres mysql sql"],
  [/^src\/(?:engines|clients)\/(redlock|zookeeper|mongodb|dynamodb|kubernetes)\//, "$1"],
  [/^src\/core\/record\//, "record mongodb dynamodb kubernetes"],
  [/^src\/engines\/sqlite\//, "sqlite cli"],
  [/^src\/jobs\//, "jobs cli integrations opentelemetry conformance/memory"],
  [/^src\/cli\//, "cli doctor"],
  [/^src\/integrations\/nest\//, "nest"],
  [/^src\/(?:integrations\/)?(fence|thread|opentelemetry|redlock-compat)\//, "$1"],
  [/^(lab|bench)\//, "lab benchmarks"],
  [/^\.github\//, "workflows"],
  [/^(test\/(?:doctor|faults|fence|simulation|thread|upgrade))\//, "$1"],
];
/** These check the layers and the public interface, which any source file can break. */
const FOR_ALL_SOURCE = ["architecture", "api-report"];

/** Returns the words that select the affected tests, or undefined for all tests. */
export function affectedWords(changed: readonly string[]): string[] | undefined {
  const words = new Set<string>();
  for (const file of changed) {
    const [pattern, template] = RULES.find(([each]) => each.test(file)) ?? [];
    if (pattern === undefined || template === undefined) return undefined;
    for (const word of template.split(" ")) words.add(word === "$1" ? (pattern.exec(file)?.[1] ?? "") : word);
    if (file.startsWith("src/")) for (const word of FOR_ALL_SOURCE) words.add(word);
  }
  return [...words];
}

/** The files that differ from the common ancestor of `commit` and HEAD, including uncommitted and untracked ones. */
export function changedSince(commit: string): string[] {
  const list = (...args: string[]): string[] => execFileSync("git", args, { encoding: "utf8" }).split("\0");
  return [
    ...list("diff", "-z", "--name-only", "--no-renames", "--merge-base", "--end-of-options", commit),
    ...list("ls-files", "-z", "--others", "--exclude-standard"),
  ].filter((file) => file !== "");
}
