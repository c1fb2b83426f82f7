/** Finished locks die young. See "Garbage collection" in internals/design/core.md. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { GCProfiler, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { incident, locksOn, server } from "./stage.ts";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc");

const CALLERS = 64;
const WARM_UP_LOCKS = 3_000;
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
    const options = { signal: new AbortController().signal, waitMs: 600_000 };
    const profiler = new GCProfiler();
    const measuredLocks = COLLECTIONS * LOCKS_PER_COLLECTION;
    let serial = 0;
    async function caller() {
      while (serial < WARM_UP_LOCKS + measuredLocks) {
        const number = serial++;
        if (number === WARM_UP_LOCKS) {
          // Promotes the requests in flight, which must not take their successors with them.
          collect();
          collect();
          profiler.start();
        }
        if (number % LOCKS_PER_COLLECTION === 0) collect({ type: "minor" });
        await locks.request(`order:${number}`, options, () => {});
      }
    }
    await Promise.all(Array.from({ length: CALLERS }, caller));
    const scavenges = profiler.stop().statistics.filter(({ gcType }) => gcType === "Scavenge");
    const promoted = scavenges.reduce((sum, { beforeGC, afterGC }) => sum + oldBytes(afterGC) - oldBytes(beforeGC), 0);
    assert.ok(scavenges.length >= COLLECTIONS, `${scavenges.length} collections`);
    assert.ok(promoted / measuredLocks < MAX_BYTES_PER_LOCK, `${promoted / measuredLocks} bytes per lock`);
  }),
);
