/** Writes every saved fault run of one commit to internals/faults.md and internals/faults.json. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { page, table } from "../test/faults/suite/report.ts";
import { collectRuns, type PublishedRuns, resolveCommit, withRuns } from "../test/faults/suite/saved-runs.ts";
import { readOptions, usage } from "./usage.ts";
import { formatted } from "./format.ts";

const HELP = `Usage: npm run faults:publish -- [OPTIONS]
  --commit COMMIT   the commit whose runs are published (default: HEAD)
  --from CHECKOUT   repeatable: also publish the runs that were made in that directory`;
const ROOT = join(import.meta.dirname, "..");
const PAGE = join(ROOT, "internals/faults.md");
const PUBLISHED = join(ROOT, "internals/faults.json");

const options = {
  commit: { type: "string", default: "HEAD" },
  from: { type: "string", multiple: true },
  help: { type: "boolean", short: "h", default: false },
} as const;
const { commit: revision, from = [] } = readOptions(HELP, () => parseArgs({ options }));
let commit: string;
try {
  commit = resolveCommit(revision);
} catch {
  usage(`--commit must name a commit; received ${revision}`);
}
for (const checkout of from) {
  if (collectRuns(commit, [], [checkout]).length === 0)
    usage(`--from must name a checkout with runs of ${commit}; ${checkout} has none`);
}
const previous = JSON.parse(readFileSync(PUBLISHED, "utf8")) as PublishedRuns[];
const runs = collectRuns(commit, previous, [ROOT, ...from]);
if (runs.length === 0) usage(`No run of ${commit} is saved. Run \`npm run faults\` without uncommitted changes first.`);
// Timelines are too long to publish. They remain in the saved runs.
const published = withRuns(previous, { commit, runs: runs.map((run) => ({ ...run, pictures: [] })) });
writeFileSync(PUBLISHED, await formatted(PUBLISHED, JSON.stringify(published)));
writeFileSync(PAGE, await formatted(PAGE, page(readFileSync(PAGE, "utf8"), published)));
console.log(table(runs));
