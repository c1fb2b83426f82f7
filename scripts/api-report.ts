/**
 * Writes every exported signature of every entry point to `docs/api.txt`, with the types that they mention, so that a change
 * of the public interface is a visible diff: `npm run api`. `test/unit/api-report.test.ts` compares.
 */
import { writeFileSync } from "node:fs";
import { publicInterface, withoutDocs } from "./public-interface.ts";

export const REPORT = "docs/api.txt";

export function apiReport({ entries, declarations } = publicInterface()): string {
  const lists = entries.map(({ name, exports }) => `${name}\n${exports.map((each) => `  ${each.name}\n`).join("")}`);
  const signatures = declarations.map(({ code }) => withoutDocs(code).trim()).sort();
  return `${["Written by: npm run api\n", ...lists, ...signatures].join("\n")}\n`;
}

if (import.meta.main) writeFileSync(REPORT, apiReport());
