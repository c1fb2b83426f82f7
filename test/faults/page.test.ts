/** The results in internals/faults.md are generated from internals/faults.json. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { formatted } from "../../scripts/format.ts";
import { page } from "./suite/report.ts";
import type { PublishedRuns } from "./suite/saved-runs.ts";

const INTERNALS = join(import.meta.dirname, "../../internals");
const results = JSON.parse(readFileSync(join(INTERNALS, "faults.json"), "utf8")) as PublishedRuns[];

void test("the page of the fault suite is rendered from its runs", async () => {
  const path = join(INTERNALS, "faults.md");
  const rendered = await formatted(path, page(readFileSync(path, "utf8"), results));
  assert.equal(readFileSync(path, "utf8"), rendered);
});
