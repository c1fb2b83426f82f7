/** `node bench/section-program.ts SECTION DIRECTORY`: measures one section and saves its result. Its servers exit with it. */
import { coldStart } from "./cold-start.ts";
import { contended } from "./contended.ts";
import { costs } from "./costs.ts";
import { engineTable } from "./engine-table.ts";
import { machine, startRun } from "./harness.ts";
import { ISOLATION } from "./isolation.ts";
import { LIBRARIES } from "./libraries/index.ts";
import { type Measured, saveResult } from "./results.ts";
import { roundTrips } from "./round-trips.ts";
import { SCALE } from "./scale.ts";
import { startStore } from "./store.ts";
import { uncontended } from "./uncontended.ts";
import { versions } from "./versions.ts";

const ROUND_TRIP_MS = 1;

async function compareLibraries(engine: string): Promise<Measured> {
  const libraries = LIBRARIES[engine] ?? [];
  const store = await startStore(engine, { isTimed: true, delayMs: ROUND_TRIP_MS });
  const latency = store.distantUrl === store.url ? {} : { roundTripMs: await store.calibrate(ROUND_TRIP_MS) };
  // First, because the uncontended workloads end by stopping a Redlock node.
  const withContention = engine === "memory" ? {} : await contended(engine, libraries, store);
  const tables = { uncontended: await uncontended(engine, libraries, store), ...withContention };
  await store.stop();
  return { tables, ...latency };
}

const SINGLE_TABLES = {
  "cold-start": coldStart,
  "round-trips": roundTrips,
  scale: () => engineTable(SCALE, 2),
  // These workloads mostly wait.
  isolation: () => engineTable(ISOLATION, 3),
  costs,
};

const [section = "", directory = ""] = process.argv.slice(2);
const readRun = startRun();
const measure = new Map(Object.entries(SINGLE_TABLES)).get(section);
const measured = measure === undefined ? await compareLibraries(section) : { tables: { main: await measure() } };
const environment = { Date: new Date().toISOString().slice(0, 10), ...machine(), ...versions() };
saveResult(directory, section, { environment, note: readRun(), ...measured });
process.exit(0);
