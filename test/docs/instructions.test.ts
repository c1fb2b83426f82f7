/** The sentences and tests that internals/instructions pairs still exist. Its README describes the format. */
import assert from "node:assert/strict";
import { globSync } from "node:fs";
import { test } from "node:test";
import { read, ROOT } from "../../site/markdown.ts";

/** Removes what may differ between a text and its quotation: link targets, escapes and padding. */
const plain = (text: string): string =>
  text
    .replaceAll(/\[([^\]]+)\]\([^)\s]+\)/g, "$1")
    .replaceAll("\\", "")
    .replaceAll(/\s+/g, " ");

const missing = (file: string, quotation: string): string[] =>
  plain(read(file)).includes(plain(quotation)) ? [] : [`${file} does not contain: ${quotation}`];

function problemsOfEvidence(line: string): string[] {
  if (/^ {2}- Untested: ./.test(line)) return [];
  const [, file, quotation] = /^ {2}- `([^`]+\.ts)`: (.+)$/.exec(line) ?? [];
  return quotation === undefined ? [`Neither a test nor "Untested": ${line}`] : missing(file, quotation);
}

function problemsOfSection(section: string): string[] {
  const [page, ...items] = section.split(/^- /m).map((part) => part.trim());
  if (items.length === 0) return [`No sentence is listed for ${page}`];
  return items.flatMap((item) => {
    const [sentence, ...evidence] = item.split(/\n+/);
    if (evidence.length === 0) return [`No test is named for: ${sentence}`];
    return [...missing(page, sentence), ...evidence.flatMap(problemsOfEvidence)];
  });
}

for (const index of globSync("internals/instructions/*.md", { cwd: ROOT })) {
  if (index.endsWith("README.md")) continue;
  test(`${index} quotes sentences and tests that exist`, () => {
    const [, ...sections] = read(index).split(/^## /m);
    assert.notEqual(sections.length, 0);
    assert.deepEqual(sections.flatMap(problemsOfSection), []);
  });
}
