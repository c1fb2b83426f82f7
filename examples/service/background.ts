/** Work that every replica offers to do, and that one of them does. */
import { setTimeout as sleep } from "node:timers/promises";
import type { FastifyBaseLogger } from "fastify";
import { scheduleJob, type HeldLock, type LockManager } from "holdfast";
import { fencedTransaction } from "holdfast/fence";
import type { Database } from "./database.ts";

const SHIP_PAID_ORDERS = `
  INSERT INTO shipments SELECT order_id FROM payments
  WHERE order_id NOT IN (SELECT order_id FROM shipments)`;
const WRITE_REPORT = "INSERT INTO reports SELECT ?, count(*) FROM payments";

/** Runs until the shutdown. Rejects only for a wrong configuration. */
export async function runBackgroundWork(
  locks: LockManager,
  database: Database,
  log: FastifyBaseLogger,
): Promise<void> {
  async function pollPayments(term: HeldLock) {
    log.info("elected leader");
    while (!term.signal.aborted) {
      await fencedTransaction(term, database.fenced, (tx) =>
        tx.exec(SHIP_PAID_ORDERS),
      ).catch((error) => log.error(error, "shipping failed"));
      await sleep(1_000, undefined, { signal: term.signal }).catch(() => {});
    }
  }

  const reports = scheduleJob(
    locks,
    "report",
    {
      cron: process.env.REPORT_CRON ?? "* * * * *",
      timeZone: "UTC",
      onError: (error, tick) => log.error(error, `report ${tick.key} failed`),
    },
    async (lock, tick) => {
      await fencedTransaction(lock, database.fenced, (tx) =>
        tx.prepare(WRITE_REPORT).run(tick.key),
      );
      log.info(`wrote report ${tick.key}`);
    },
  );
  // The shutdown ends the candidacy, so this signal never has to abort.
  const { signal } = new AbortController();
  const shipping = locks.election("shipping").lead(pollPayments, { signal });
  await Promise.all([reports, shipping]);
}
