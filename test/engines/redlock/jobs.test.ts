/** Scheduled jobs on a deployment whose `maxTtlMs` is below the default lease. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, forgetJob, listJobs } from "../../../src/index.ts";
import { threaded } from "../../../src/thread/index.ts";
import { threeNodes } from "./deployment.ts";

const MAX_TTL_MS = 20_000;
const JOB = { period: "1d", runKey: "batch-1", ttlMs: MAX_TTL_MS };

const MANAGERS = {
  "a manager": (url) => connect(url),
  "a lazy manager": (url) => connect(url, { lazy: true }),
  "a manager with a long default grace period": (url) => connect(url, { graceMs: 15_000 }),
  "a lock thread": (url) => connect(threaded(url, { maxBlockedMs: 60_000 })),
  "a lazy lock thread": (url) => connect(threaded(url, { maxBlockedMs: 60_000 }), { lazy: true }),
};

test("jobs are listed, cleared and forgotten although the default lease exceeds maxTtlMs", async (t) => {
  const { servers } = await threeNodes(t, { maxTtlMs: MAX_TTL_MS });
  const url = `redlock:${servers.map((server) => server.url).join()}?maxTtlMs=${MAX_TTL_MS}&nodeTimeoutMs=3000`;
  for (const [name, open] of Object.entries(MANAGERS)) {
    /** Each call is the first of its manager. */
    const call = async (use) => {
      const locks = await open(url);
      return await use(locks).finally(() => locks.close());
    };
    const names = async () => (await call((locks) => listJobs(locks, { prefix: `${name}:` }))).map((job) => job.name);
    await t.test(name, async () => {
      const job = `${name}:report`;
      const warnings = [];
      let runs = 0;
      const options = { ...JOB, graceMs: 0, onWarning: ({ message }) => warnings.push(message) };
      const run = () => call((locks) => locks.oncePer(job, options, () => runs++));
      await run();
      assert.deepEqual(await names(), [job]);
      await call((locks) => locks.clearJob(job, JOB));
      await run();
      assert.equal(runs, 2);
      assert.equal(await call((locks) => forgetJob(locks, job)), true);
      assert.deepEqual(await names(), []);
      assert.deepEqual(warnings, []);
    });
  }
});
