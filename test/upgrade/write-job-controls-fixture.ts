/**
 * `node test/upgrade/write-job-controls-fixture.ts COMMIT` writes a lock file with a registration, a pause, a trigger
 * and a history of that release, from dacad22 on. Their content is the same on every engine.
 */
import { copyFileSync } from "node:fs";
import { createRequire, syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { buildRelease } from "../../scripts/releases.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { SCHEDULES, TICK_MS } from "./job-runs.ts";

const DAY_MS = 86_400_000;

os.hostname = () => "fixture";
syncBuiltinESMExports();
const [commit] = process.argv.slice(2);
const require = createRequire(join(await buildRelease(commit), "package.json"));
const { connect, pauseJob, scheduleJob, triggerJob } = require("holdfast");
const { sqlite } = require("holdfast/engines/sqlite");
const { ManualClock } = require("holdfast/testing");
const path = join((await temporaryDirectory("fixture")).path, "locks.db");

async function withClientAt(wallMs: number, work) {
  const clock = new ManualClock({ wallMs, seed: wallMs % 999_983 });
  const locks = await connect(sqlite({ path, clock }), { label: "writer" });
  await work(locks, clock).finally(() => locks.close());
}

for (const daysAgo of [2, 1, 0]) {
  const callback = () => (daysAgo === 1 ? Promise.reject(new RangeError("no invoices")) : undefined);
  await withClientAt(TICK_MS - daysAgo * DAY_MS, (locks) =>
    locks.oncePer("history", SCHEDULES.cron, callback).catch(() => {}),
  );
}
await withClientAt(TICK_MS + 10_000, async (locks, clock) => {
  const stop = new AbortController();
  const options = { ...SCHEDULES.cron, signal: stop.signal, onError() {} };
  const schedules = ["paused", "registered", "triggered"].map((name) => scheduleJob(locks, name, options, () => {}));
  await clock.advance(1_000);
  // Stopped first, so that the trigger remains pending.
  stop.abort();
  await Promise.all(schedules);
  await pauseJob(locks, "paused");
  await triggerJob(locks, "triggered");
});

new DatabaseSync(path).exec("PRAGMA wal_checkpoint(TRUNCATE); VACUUM; PRAGMA wal_checkpoint(TRUNCATE)");
copyFileSync(path, join(import.meta.dirname, `fixtures/job-controls-${commit}.db`));
