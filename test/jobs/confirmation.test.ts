/** A job confirms its lock after it has recorded the run, because a later holder may have missed the record. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { JobRecords } from "../../src/jobs/records/job-records.ts";
import { createWorld, track } from "../core/unreliable-store.ts";

const DAILY = { period: "1d", ttlMs: 9_000 };

test("a renewal that was sent before an eviction does not let a job run twice in its period", async (t) => {
  const { clock, join } = createWorld();
  const [slow, other] = [await join(), await join()];
  const delay = Promise.withResolvers();
  async function writeLate(...parameters) {
    await delay.promise;
    await this.writeRun(...parameters);
  }
  t.mock.method(JobRecords.prototype, "writeRun", writeLate, { times: 1 });
  const runs = [];
  const first = track(slow.locks.oncePer("job", DAILY, () => runs.push("evicted")));
  await clock.advance(2_000);

  Object.assign(slow.link, { isDeaf: true, latencyMs: 2_000 });
  await clock.advance(1_500);
  assert.equal(slow.link.calls.at(-1)[0], "renew");
  const [{ name, token }] = (await other.locks.query()).held;
  assert.ok(await other.locks.evict(name, token, { graceMs: 0 }));
  const second = track(other.locks.oncePer("job", DAILY, () => runs.push("successor")));
  await clock.advance(100);
  assert.deepEqual(runs, ["successor"]);

  slow.link.latencyMs = 0;
  delay.resolve();
  await clock.advance(2_000);
  assert.deepEqual([runs, first.status, second.status], [["successor"], "LOCK_LOST", "resolved"]);
});
