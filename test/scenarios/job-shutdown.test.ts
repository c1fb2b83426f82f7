/** Jobs in real processes that `closeOnSignal` ends. The properties cover the orders of events. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { requireFacility } from "../../servers/facilities.ts";
import { connect, describeJob } from "../../src/index.ts";
import { startStore } from "../support/stores.ts";

requireFacility("posix");

const WORKER = join(import.meta.dirname, "job-shutdown-worker.ts");

for (const [engine, work, entry, expected] of [
  ["redis", "throws", "slow listener", /^reported: no disk$/m],
  ["sqlite", "throws", "oncePer", /Error: no disk/],
  ["sqlite", "throws", "warning", /HOLDFAST_JOB_FAILED.*no disk/],
  ["sqlite", "throws", "exit", /HOLDFAST_JOB_FAILED.*no disk/],
  ["redis", "ignores its signal", "onError", /^reported: LOCK_LOST$/m],
] as const) {
  test(`a job that ${work} during a shutdown is reported before the exit (${entry}, ${engine})`, async (t) => {
    const store = await startStore(engine);
    const locks = await connect(store.url);
    t.after(() => locks.close().then(() => store.stop()));
    const worker = promisify(execFile)(process.execPath, [WORKER, store.url, work, entry]);
    const { signal, stdout, stderr } = await worker.catch((error) => error);
    assert.equal(signal, entry === "exit" ? undefined : "SIGTERM");
    assert.match(stdout + stderr, expected);
    // The lease of work that outlasts the shutdown is left to expire, and the job counts as running until then.
    const { held } = await locks.query({ name: "job" });
    assert.equal(held.length, work === "throws" ? 0 : 1);
    for (const { token } of held) await locks.evict("job", token, { graceMs: 0 });
    const { isFailed, lastRun } = await describeJob(locks, "job");
    assert.deepEqual([isFailed, typeof lastRun.durationMs], [true, "number"], "the run recorded its end");
  });
}
