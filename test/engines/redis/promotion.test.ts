/** Finished locks die young. See "Garbage collection" in internals/design/core.md. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { GCProfiler, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { incident, locksOn, server } from "./stage.ts";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc");

const CALLERS = 16;
const LOCKS_PER_COLLECTION = 1_000;
const COLLECTIONS = 8;
/** A whole lock has more than 1 kB. Those that are in use during two collections are promoted in any case. */
const MAX_BYTES_PER_LOCK = 300;

const oldBytes = ({ heapSpaceStatistics }) =>
  heapSpaceStatistics.find(({ spaceName }) => spaceName === "old_space").spaceUsedSize;

test(
  "a busy lock manager promotes few bytes per lock to the old generation",
  incident(async (t) => {
    const locks = await locksOn(t, await server(t));
    const options = { signal: new AbortController().signal };
    let serial = 0;
    async function run(count) {
      const end = serial + count;
      async function caller() {
        while (serial < end) {
          await locks.request(`order:${serial++}`, options, () => {});
          if (serial % LOCKS_PER_COLLECTION === 0) collect({ type: "minor" });
        }
      }
      await Promise.all(Array.from({ length: CALLERS }, caller));
    }
    await run(3 * LOCKS_PER_COLLECTION);
    const profiler = new GCProfiler();
    profiler.start();
    await run(COLLECTIONS * LOCKS_PER_COLLECTION);
    const scavenges = profiler.stop().statistics.filter(({ gcType }) => gcType === "Scavenge");
    const promoted = scavenges.reduce((sum, { beforeGC, afterGC }) => sum + oldBytes(afterGC) - oldBytes(beforeGC), 0);
    const perLock = promoted / (COLLECTIONS * LOCKS_PER_COLLECTION);
    assert.ok(scavenges.length >= COLLECTIONS, `${scavenges.length} collections`);
    assert.ok(perLock < MAX_BYTES_PER_LOCK, `${perLock} bytes per lock`);
  }),
);
