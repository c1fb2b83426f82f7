/** A server whose commits wait for a semi-synchronous replica that is down. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, pause } from "../../../engine-kit/expect.ts";
import { database, locksOn, sessionsOf } from "./database.ts";

const server = database({ settings: ["log-bin=log", "sync-binlog=1"] });

test("commands that time out do not fill max_connections, and the client recovers", async (t) => {
  const running = await server();
  if (running.isMysql) return t.skip("MySQL needs a plugin for this");
  const locks = await locksOn(t, running, { commandTimeoutMs: 300, connectTimeoutMs: 10_000 });
  await running.query(
    "SET GLOBAL rpl_semi_sync_master_wait_point = 'AFTER_SYNC', rpl_semi_sync_master_timeout = 600000, rpl_semi_sync_master_enabled = 1",
  );
  let [most, failed] = [0, 0];
  for (let n = 0; n < 120; n++) {
    locks.tryAcquire(`stalled ${n}`).catch(() => failed++);
    await pause(50);
    most = Math.max(most, (await sessionsOf(running)).length);
  }
  await running.query("SET GLOBAL rpl_semi_sync_master_enabled = 0");
  t.diagnostic(`${most} sessions`);
  assert.ok(failed > 0 && most <= 15, `${most} sessions after ${failed} failures`);
  await eventually(60_000, "a lock", () => locks.tryAcquire(crypto.randomUUID()).then(Boolean, () => false));
});
