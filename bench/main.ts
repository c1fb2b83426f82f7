/**
 * `npm run bench -- [ENGINE… | scale | isolation | costs] [--previous] [--rounds N] [--uncontended-only]`
 *
 * Prints the results and rewrites their section of docs/benchmarks.md. `--previous` adds the previous release to the run; its
 * figures are printed but not published. `--uncontended-only` publishes nothing.
 */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { buildRelease, PREVIOUS_RELEASE } from "../scripts/releases.ts";
import { contended } from "./contended.ts";
import { costs } from "./costs.ts";
import { engineTable } from "./engine-table.ts";
import { rounded, startRun, type Table } from "./harness.ts";
import { ISOLATION } from "./isolation.ts";
import { LIBRARIES, PREVIOUS } from "./libraries/index.ts";
import { markdown, publish } from "./page.ts";
import { SCALE } from "./scale.ts";
import { startStore } from "./store.ts";
import { uncontended } from "./uncontended.ts";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    rounds: { type: "string", default: "25" },
    previous: { type: "boolean", default: false },
    "uncontended-only": { type: "boolean", default: false },
  },
});

const known = [...Object.keys(LIBRARIES), "scale", "isolation", "costs"];
if (!positionals.every((name) => known.includes(name)) || !(Number(values.rounds) >= 1)) {
  console.error(`usage: npm run bench -- [${known.join("|")}]... [--previous] [--rounds N] [--uncontended-only]`);
  process.exit(64);
}
process.env["NODE_COMPILE_CACHE"] ??= join(import.meta.dirname, "../node_modules/.cache/compile");
if (values.previous) await buildRelease(PREVIOUS_RELEASE);

async function* measure(name: string): AsyncGenerator<Table> {
  if (name === "scale") yield await engineTable(SCALE, values.previous);
  else if (name === "isolation") yield await engineTable(ISOLATION, values.previous);
  else if (name === "costs") {
    const rows = (await costs(console.error)).map(({ engine, what, value, unit }) => [
      `${engine}: ${what}`,
      `${rounded(value)} ${unit}`,
    ]);
    yield [["Measurement", "Result"], ...rows];
  } else {
    const libraries = (LIBRARIES[name] ?? []).filter((library) => values.previous || library.name !== PREVIOUS);
    const store = await startStore(name, 1);
    yield await uncontended(name, libraries, store, Number(values.rounds));
    if (name !== "memory" && !values["uncontended-only"]) yield* await contended(name, libraries, store);
    await store.stop();
  }
}

for (const name of positionals.length > 0 ? positionals : known) {
  const readRun = startRun();
  const tables: Table[] = [];
  for await (const table of measure(name)) {
    console.log(`${markdown(table)}\n`);
    tables.push(table.filter(([title]) => !title?.includes(PREVIOUS)));
  }
  const note = readRun();
  console.log(`${name}: ${note}\n`);
  if (!values["uncontended-only"])
    await publish(name, tables, values.previous ? `${note.slice(0, -1)}, including the previous release.` : note);
}
