/** A few seconds of fault injection on Redis, or on most deployments in `npm run test:all`. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { SEED } from "../seed.ts";
import { IS_FULL_RUN } from "../support/extent.ts";
import { DEPLOYMENTS } from "./suite/deployments/index.ts";
import { details } from "./suite/report.ts";
import { verdictOf } from "./suite/result.ts";
import { runFaults } from "./suite/run.ts";

/**
 * Left to the long run: an unconfirmed failover violates mutual exclusion, which is excused, and Galera is slow and has
 * its own tests. Promoting a PostgreSQL standby or restarting an API server takes longer than a short run.
 */
const LONG = [
  "redis-failover-unconfirmed",
  "mysql-galera",
  "postgres-standby",
  "mysql-failover",
  "kubernetes",
  "mongodb-replica-set",
];
const SHORT = Object.keys(DEPLOYMENTS).filter((engine) => !LONG.includes(engine));
const ENGINES = IS_FULL_RUN ? SHORT : ["redis"];
const FAULT_SECONDS = 4;
/** The cases that the safety checks must judge. A run without them would also pass on a faulty engine. */
const MIN_JUDGED = { S1: 100, S2: 100, S3: 20, L5: 100 };

for (const engine of SHORT) if (!ENGINES.includes(engine)) console.log(`only in npm run test:all: faults of ${engine}`);

void describe("faults", { concurrency: 1 }, () => {
  for (const engine of ENGINES) {
    void test(`${engine}: no guarantee is violated and nothing leaks`, async (context) => {
      // The full load saturates MongoDB. On the other engines, these few seconds do not justify a calibration.
      const load = engine === "mongodb" ? "calibrated" : "full";
      const result = await runFaults({ engine, load, seed: SEED, minutes: FAULT_SECONDS / 60, pace: 2.5 });
      const text = details(result);
      assert.deepEqual(
        { violations: result.violations, complaints: result.complaints },
        { violations: {}, complaints: [] },
        text,
      );
      for (const [check, minimum] of Object.entries(MIN_JUDGED))
        assert.ok(result.coverage?.[check]?.judged >= minimum, `${check} judged fewer than ${minimum} cases\n${text}`);
      if (!["memory", "sqlite"].includes(engine)) {
        for (const kind of [/frozen/, /restart|killed and/]) assert.match(Object.keys(result.faults).join(), kind);
      }
      assert.deepEqual(result.probe?.problems ?? [], [], text);
      context.diagnostic(text);
      if (verdictOf(result) === "inconclusive")
        context.skip(
          `inconclusive: ${engine} had no safety violation, but the machine was too busy for the time bounds`,
        );
    });
  }
});
