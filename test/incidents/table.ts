/** The table of internals/incidents.md, and who proves its rows: tests by their names, cases of the conformance kit by their data. */
import { globSync, readFileSync } from "node:fs";
import { join, sep } from "node:path";
import { transformSync } from "esbuild";
import { conformanceCases } from "../../engine-kit/conformance.ts";
import { ENGINES, subjectsOf } from "../conformance/extent.ts";

const ROOT = join(import.meta.dirname, "../..");

const PARTS: readonly string[] = ["cli", "recipes", "thread"];

const GROUPS: Record<string, readonly string[]> = {
  all: ENGINES,
  servers: ["redis", "mysql", "postgres", "redlock", "zookeeper"],
  stores: ["memory", "sqlite", "redis", "mysql", "postgres"],
};

export interface Row {
  readonly number: number;
  /** Engines, and parts of the library that have tests of their own. */
  readonly on: readonly string[];
}

/** A test, or a case of the kit, that proves a row on an engine. */
export interface Proof {
  readonly number: number;
  readonly on: string;
  readonly by: string;
}

/** The last column of each row lists where it is tested. */
export function rows(): Row[] {
  const text = readFileSync(join(ROOT, "internals/incidents.md"), "utf8");
  return [...text.matchAll(/^\| *(\d+) *\|.+\|([^|\n]+)\|$/gm)].map(([, number, on = ""]) => ({
    number: Number(number),
    on: on
      .trim()
      .split(/ +/)
      .flatMap((word) => GROUPS[word] ?? [word]),
  }));
}

export function isKnown(name: string): boolean {
  return ENGINES.includes(name) || PARTS.includes(name);
}

/** Which engine or part the tests of a file are about. */
function subjectOf(path: string): string | undefined {
  const [, folder = "", second = ""] = path.split(sep);
  if (folder === "engines" || (folder === "clients" && isKnown(second))) return second;
  if (folder === "core" && second === "recipes") return "recipes";
  return isKnown(folder) ? folder : undefined;
}

const TEST_CALL = /\b(?:test|longTest|it|describe)\(\s*["'`](incidents? (\d+(?:, \d+)*): [^"'`\n]*)/g;

/** The tests in `source` that are named `incident 38: …` or `incidents 5, 11: …`. Comments and other strings do not count. */
export function incidentTests(source: string): { number: number; name: string }[] {
  if (!source.includes("incident")) return [];
  // Minifying drops all comments.
  const { code } = transformSync(source, { loader: "ts", minifyWhitespace: true, legalComments: "none" });
  return [...code.matchAll(TEST_CALL)].flatMap(([, name = "", numbers = ""]) =>
    numbers.split(", ").map((number) => ({ number: Number(number), name })),
  );
}

export function namedTests(): Proof[] {
  return globSync("test/**/*.test.ts", { cwd: ROOT }).flatMap((path) => {
    const on = subjectOf(path);
    if (on === undefined) return [];
    return incidentTests(readFileSync(join(ROOT, path), "utf8")).map(({ number, name }) => ({
      number,
      on,
      by: `${path}: ${name}`,
    }));
  });
}

/** What the short run asks: of the first deployment of each engine. */
export async function kitCases(): Promise<Proof[]> {
  const proofs: Proof[] = [];
  for (const on of ENGINES) {
    const [subject] = await subjectsOf(on);
    if (subject === undefined) continue;
    for (const { id, status, incidents } of conformanceCases(subject)) {
      if (status === "runs") proofs.push(...incidents.map((number) => ({ number, on, by: `kit: ${id}` })));
    }
  }
  return proofs;
}
