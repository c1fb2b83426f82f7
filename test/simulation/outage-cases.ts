/** Registers the outage property in every world that supports it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { SEED } from "../seed.ts";
import { outagePrograms, playOutages } from "./outage-property.ts";
import { recordWorld } from "./worlds/record.ts";
import { redisWorld } from "./worlds/redis.ts";
import { redlockWorld } from "./worlds/redlock.ts";
import { zookeeperWorld } from "./worlds/zookeeper.ts";

// The engines warn about the faults that the worlds inject.
process.removeAllListeners("warning");

/** Each world and its programs per round. The slower worlds run fewer. */
const WORLDS = [
  [recordWorld(), 8],
  [zookeeperWorld(), 8],
  [redisWorld(), 3],
  [redlockWorld(), 2],
] as const;

export function outageCases(rounds: number): void {
  for (const [kind, programs] of WORLDS) {
    const property = fc.asyncProperty(outagePrograms(kind), async (program) =>
      assert.deepEqual(await playOutages(program, kind), []),
    );
    test(`${kind.name}: a call names the right cause and leaves nothing behind`, () =>
      fc.assert(property, { seed: SEED, numRuns: rounds * programs }));
  }
}
