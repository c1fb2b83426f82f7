/** Rewrites the parts of docs/benchmarks.md that lie between `<!-- NAME -->` and `<!-- end -->`. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { format } from "prettier";
import { machine, type Table } from "./harness.ts";
import { versions } from "./versions.ts";

const PAGE = join(import.meta.dirname, "../docs/benchmarks.md");

export function markdown([header = [], ...rows]: Table): string {
  const alignment = header.map((_, column) => (column === 0 ? "---" : "---:"));
  return [header, alignment, ...rows].map((row) => `| ${row.join(" | ")} |`).join("\n");
}

export async function publish(name: string, tables: readonly Table[], note: string): Promise<void> {
  const facts = { date: new Date().toISOString().slice(0, 10), ...machine(), ...versions() };
  const parts: Record<string, string> = {
    environment: Object.entries(facts)
      .map(([what, value]) => `- ${what}: ${value}`)
      .join("\n"),
    [name]: [...tables.map(markdown), note].join("\n\n"),
  };
  const text = readFileSync(PAGE, "utf8").replaceAll(/<!-- (\w+) -->.*?<!-- end -->/gs, (whole, part: string) =>
    part in parts ? `<!-- ${part} -->\n\n${parts[part]}\n\n<!-- end -->` : whole,
  );
  writeFileSync(PAGE, await format(text, { parser: "markdown" }));
}
