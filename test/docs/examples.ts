/**
 * Extracts the documentation's examples. Every ```ts block of the documentation becomes a program, and every ```sh
 * block that begins with `#!` or runs `holdfast` becomes a script.
 *
 * A block that cannot run gives the reason in a comment above it: `<!-- example: types only: REASON -->` (compiled
 * only) or `<!-- example: text only: REASON -->` (an excerpt).
 */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { entryPoints } from "../../scripts/entry-points.ts";

export const ROOT: string = join(import.meta.dirname, "../..");

export type Treatment = "run" | "types only" | "text only";

export interface Example {
  /** `docs/guide/lock-types.md:12` */
  readonly where: string;
  readonly language: "ts" | "sh";
  readonly code: string;
  readonly treatment: Treatment;
  readonly reason: string;
}

const DOCUMENTS = ["README.md", "docs/**/*.md", "examples/*.md", "internals/**/*.md"];
const MARK = /^<!-- example: (types only|text only): (.+) -->$/;
const SCRIPT = /^#!|^(\w+=\S+ )*npx holdfast |^(\w+=\S+ )+holdfast /;

export function examplesOf(document: string): Example[] {
  const lines = readFileSync(join(ROOT, document), "utf8").split("\n");
  const examples: Example[] = [];
  for (let at = 0; at < lines.length; at++) {
    const language = /^```(ts|sh)$/.exec(lines[at] ?? "")?.[1] as Example["language"] | undefined;
    if (language === undefined || (language === "sh" && !SCRIPT.test(lines[at + 1] ?? ""))) continue;
    const end = lines.indexOf("```", at);
    if (end < 0) throw new Error(`${document}:${at + 1}: the block has no end`);
    const before = lines.slice(0, at).findLast((line) => line.trim() !== "") ?? "";
    const [, treatment = "run", reason = ""] = MARK.exec(before) ?? [];
    const code = lines.slice(at + 1, end).join("\n");
    examples.push({ where: `${document}:${at + 1}`, language, code, treatment: treatment as Treatment, reason });
    at = end;
  }
  return examples;
}

/** The text of each code block of `document` in that language. */
export function blocksOf(document: string, language: string): string[] {
  const blocks = readFileSync(join(ROOT, document), "utf8").matchAll(/^```(\w+)\n([^]*?)^```$/gm);
  return [...blocks].flatMap(([, kind, text = ""]) => (kind === language ? [text] : []));
}

export function allExamples(): Example[] {
  return DOCUMENTS.flatMap((pattern) => globSync(pattern, { cwd: ROOT }).sort()).flatMap(examplesOf);
}

/** Maps each import specifier of the package to its source file. */
const SOURCES = new Map([
  ["holdfast-engine-kit", "engine-kit/index.ts"],
  ...entryPoints().map(({ name, module }) => [name, `src/${module}.ts`] as const),
]);

/** Redirects the package's imports to its source, and server addresses to the private servers. */
export function asProgram(code: string, servers: Readonly<Record<string, string>> = {}): string {
  const resolved = code.replaceAll(
    /(\bfrom\s+|\bimport\s*\(\s*)"(holdfast[^"]*)"/g,
    (whole, before: string, name: string) => {
      const source = SOURCES.get(name);
      return source === undefined ? whole : `${before}"${join(ROOT, source)}"`;
    },
  );
  return `${addressed(resolved, servers)}\nexport {};\n`;
}

export function addressed(code: string, servers: Readonly<Record<string, string>>): string {
  return Object.entries(servers).reduce((text, [from, to]) => text.replaceAll(from, to), code);
}

/** Whether the program needs a runtime with explicit resource management: Node 24. */
export function needsUsing(code: string): boolean {
  return /^\s*(await\s+)?using\s+\w+\s*=/m.test(code);
}
