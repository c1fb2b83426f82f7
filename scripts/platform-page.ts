/** Writes the generated tables of the page on platforms and runtimes. */
import { readFileSync, writeFileSync } from "node:fs";
import { formatted } from "./format.ts";

export const PAGE = "internals/platforms.md";

/** Replaces the table that `npm run SCRIPT` generates. `rows` are lines of Markdown. */
export async function writeTable(script: string, header: readonly string[], rows: readonly string[]): Promise<void> {
  const table = [`| ${header.join(" | ")} |`, `|${" --- |".repeat(header.length)}`, ...rows].join("\n");
  const place = new RegExp(`(?<=<!-- table: npm run ${script} -->)[^]*?(?=<!-- end -->)`);
  const page = readFileSync(PAGE, "utf8").replace(place, () => `\n\n${table}\n\n`);
  writeFileSync(PAGE, await formatted(PAGE, page));
}
