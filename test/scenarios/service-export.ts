/** Adds a job to a copy of the service that outlasts its `finishMs` and ignores its signal, as a long query does. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const SHUTDOWN = "locks.closeOnSignal(";
const FIRST_TICK_MS = 10_000;

/**
 * It ticks every minute, and does nothing once one export has finished. An interrupted export leaves its lease to expire,
 * which is short enough for three runs of one tick.
 */
export function addExportJob(directory: string): void {
  const second = new Date(Date.now() + FIRST_TICK_MS).getUTCSeconds();
  const job = `
const { scheduleJob } = await import("holdfast");
const db = database.connection;
db.exec("CREATE TABLE IF NOT EXISTS exports (tick TEXT, pid INTEGER, finished INTEGER)");
const onError = (error) => app.log.error(error, "export interrupted");
const options = { cron: "${second} * * * * *", retryFailed: true, onError, ttlMs: 10_000 };
void scheduleJob(locks, "export", options, async (lock, tick) => {
  if (db.prepare("SELECT 1 FROM exports WHERE finished").get()) return;
  const { lastInsertRowid } = db.prepare("INSERT INTO exports VALUES (?, ?, 0)").run(tick.key, process.pid);
  await new Promise((resolve) => setTimeout(resolve, 10_000).unref());
  db.prepare("UPDATE exports SET finished = 1 WHERE rowid = ?").run(lastInsertRowid);
});
`;
  const file = join(directory, "server.ts");
  const source = readFileSync(file, "utf8");
  assert.ok(source.includes(SHUTDOWN));
  writeFileSync(file, source.replace(SHUTDOWN, job + SHUTDOWN));
}
