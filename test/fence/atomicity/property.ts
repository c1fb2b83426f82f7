/** A transaction commits all or nothing, whatever its callback does. docs/guide/fencing.md states the guarantee. */
import { describe, test } from "node:test";
import * as fc from "fast-check";
import { connect } from "../../../src/index.ts";
import { SEED } from "../../seed.ts";
import { sample } from "../../support/extent.ts";
import { assertGuarantee } from "./guarantee.ts";
import { play } from "./play.ts";
import { parse, programs } from "./programs.ts";
import { REGRESSIONS } from "./regressions.ts";
import { openSubject } from "./subjects.ts";

/** The release check runs them all. */
const SAMPLED_REGRESSIONS = sample(REGRESSIONS, 18);

/** Runs the regression programs and `numRuns` generated ones on each subject. `totalMs` replaces that number. */
export function atomicityCases(database, subjects, numRuns, totalMs?) {
  const limits = totalMs
    ? { numRuns: Number.MAX_SAFE_INTEGER, interruptAfterTimeLimit: totalMs / Object.keys(subjects).length }
    : { numRuns };
  describe(database.name, { concurrency: false }, () => {
    for (const [index, [title, open]] of Object.entries(subjects).entries()) {
      test(`${title} on ${database.name}: a transaction commits all or nothing`, async (t) => {
        const locks = await connect(`memory:${database.name}`);
        let subject = await openSubject(title, open, database);
        t.after(() => Promise.all([subject.close(), locks.close()]));
        async function check(program) {
          try {
            assertGuarantee(await play(program, subject, database, locks), subject, database);
          } catch (error) {
            // Otherwise a connection that was left in a transaction would also fail the next program.
            database.proxy?.reset();
            void Promise.resolve(subject.close()).catch(() => {});
            subject = await openSubject(title, open, database);
            throw error;
          }
        }
        for (const text of SAMPLED_REGRESSIONS)
          await check(parse(text)).catch((cause) => Promise.reject(new Error(text, { cause })));
        let count = 0;
        let running;
        const property = fc.asyncProperty(programs, (program) => (count++, (running = check(program))));
        await fc.assert(property, { seed: SEED + index, ...limits });
        // The time limit does not wait for the last program.
        await running;
        t.diagnostic(`${count} generated callbacks`);
      });
    }
  });
}
