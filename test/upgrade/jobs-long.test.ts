/**
 * Scheduled jobs on every engine: shared with the previous release, and as 2f4b707 left them, which keeps no history.
 * Periods are selected with `at`.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { PREVIOUS_RELEASE } from "../../scripts/releases.ts";
import { connect, describeJob, listJobs } from "../../src/index.ts";
import { RECORD_ENGINES, SHARED_ENGINES, startStore } from "../support/stores.ts";
import { releaseModule } from "./release-module.ts";

const previous = await import(await releaseModule(PREVIOUS_RELEASE));
const withoutHistory = await import(await releaseModule("2f4b707"));
const [HOUR, DAY] = [3_600_000, 86_400_000];
const at = Date.now();
/** A zone in which it is about noon, so that the day cannot end during the test. */
const hours = new Date(at).getUTCHours() - 12;
const daily = { period: "1d", timeZone: `Etc/GMT${hours < 0 ? "" : "+"}${hours}`, at };
const fail = () => Promise.reject(new Error("failed"));

for (const engine of [...SHARED_ENGINES, "dynamodb"]) {
  describe(engine, () => {
    let store, old, current;
    before(async () => {
      store = await startStore(engine);
      old = await previous.connect(store.url, { label: "old" });
      current = await connect(store.url, { label: "new" });
    });
    after(async () => {
      await Promise.all([old?.close(), current?.close()]);
      await store?.stop();
    });

    // 2f4b707 lacks these engines.
    const hasOldRecords = ![...RECORD_ENGINES, "dynamodb"].includes(engine);

    // The other two engines list only the jobs of their index.
    if (hasOldRecords && !["redlock", "zookeeper"].includes(engine)) {
      test("a job that only 2f4b707 has run is listed with those that have a history", async () => {
        await current.oncePer("current", daily, () => {});
        await writeWithoutHistory("listed", daily);
        assert.deepEqual(
          (await listJobs(current)).map(({ name }) => name),
          ["current", "listed"],
        );
      });
    }

    test("each period and run key runs once, whichever release comes first", async () => {
      const runs = [];
      for (let n = 0; n < 12; n++) {
        const options = n % 4 === 3 ? { period: "1d", runKey: `key ${n}` } : { period: "1h", at: at + n * HOUR };
        const attempt = (locks) => locks.oncePer("shared", options, () => runs.push(n));
        if (n % 3 < 2) await attempt(n % 3 === 0 ? old : current);
        await Promise.all([old, current].map(attempt));
      }
      assert.deepEqual(runs, [...Array(12).keys()]);
    });

    test("each release shows and clears the other's run", async () => {
      for (const [writer, reader, name] of [
        [old, current, "by old"],
        [current, old, "by new"],
      ]) {
        await assert.rejects(writer.oncePer(name, daily, fail), /failed/);
        assert.equal((await reader.jobStatus(name)).outcome, "failed");
        assert.equal((await describeJob(current, name)).isFailed, true);
        assert.notEqual(await reader.clearJob(name), null);
        assert.equal((await reader.oncePer(name, daily, () => {})).status, "ran");
        assert.equal((await describeJob(current, name)).isFailed, false);
      }
    });

    if (!hasOldRecords) return;

    async function writeWithoutHistory(name, options, callback: () => unknown = () => {}) {
      const locks = await withoutHistory.connect(store.url, { label: "stored" });
      await locks.oncePer(name, options, callback).finally(() => locks.close());
    }

    test("a period and a run key that 2f4b707 claimed do not run again", async () => {
      for (const options of [daily, { period: "1d", runKey: "key" }]) {
        await writeWithoutHistory("claimed", options);
        assert.equal((await current.oncePer("claimed", options, assert.fail)).status, "done");
      }
    });

    test("a failed run of 2f4b707 is shown and can be cleared", async () => {
      await assert.rejects(writeWithoutHistory("failed", daily, fail), /failed/);
      assert.equal((await current.jobStatus("failed")).outcome, "failed");
      assert.equal((await describeJob(current, "failed")).isFailed, true);
      assert.notEqual(await current.clearJob("failed"), null);
      assert.equal((await current.oncePer("failed", daily, () => {})).status, "ran");
    });

    test("a period that 2f4b707 ran counts as the last run", async () => {
      await writeWithoutHistory("last", daily);
      const { lastRun, isOverdue, isFailed } = await describeJob(current, "last");
      assert.deepEqual([lastRun.by.label, lastRun.outcome, isOverdue, isFailed], ["stored", "succeeded", false, false]);
    });

    test("a job that 2f4b707 ran can move to cron", async () => {
      const cron = { cron: "0 3 * * *", timeZone: daily.timeZone, onWarning() {} };
      await writeWithoutHistory("moving", daily);
      assert.equal((await current.oncePer("moving", { ...cron, at }, assert.fail)).status, "done");
      assert.equal((await current.oncePer("moving", { ...cron, at: at + DAY }, () => {})).status, "ran");
      assert.equal((await old.oncePer("moving", { ...daily, at: at + DAY }, assert.fail)).status, "done");
    });

    test("a zone abbreviation that 2f4b707 stored can be read", async () => {
      await writeWithoutHistory("dhaka", { period: "1d", timeZone: "BST" });
      assert.equal((await describeJob(current, "dhaka")).schedule.timeZone, "BST");
    });
  });
}
