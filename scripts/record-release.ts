/** `node scripts/record-release.ts COMMIT` records a release's exports and their members for test/upgrade/api.test.ts. */
import { writeFileSync } from "node:fs";
import { publicInterface, withoutDocs } from "./public-interface.ts";
import { buildRelease } from "./releases.ts";

const [commit] = process.argv.slice(2);
if (commit === undefined) throw new Error("usage: node scripts/record-release.ts COMMIT");

const lines = publicInterface(await buildRelease(commit)).entries.flatMap((entry) =>
  entry.exports.map(({ name, code }) => {
    const [, kind = "", generics] = /(function|class|interface|type|const) \w+(?:<([^>]*)>)?/.exec(code) ?? [];
    const body = ["class", "interface"].includes(kind) ? withoutDocs(code) : "";
    const members = [...body.matchAll(/^ {4}(static )?(?:readonly |get )?(?!constructor)(\w+)\??[:(<]/gm)];
    const names = new Set(members.map(([, isStatic, member]) => `${isStatic ? "." : ""}${member}`));
    return [entry.name, kind, name, generics?.split(",").length ?? 0, ...names].join(" ");
  }),
);
const header = "# entry point, kind, name, number of type parameters, members (a leading dot means static)";
writeFileSync(`test/upgrade/fixtures/api-${commit}.txt`, `${[header, ...lines].join("\n")}\n`);
