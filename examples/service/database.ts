/** The service's data. The locks can be in any other store. */
import { DatabaseSync } from "node:sqlite";
import { adapters, sqlFence } from "holdfast/fence";

export type Database = ReturnType<typeof openDatabase>;

export function openDatabase(file: string) {
  const connection = new DatabaseSync(file);
  const fence = sqlFence("sqlite");
  connection.exec(`
    PRAGMA busy_timeout = 5000;
    CREATE TABLE IF NOT EXISTS payments (order_id INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS shipments (order_id INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS reports (tick TEXT NOT NULL, payments INTEGER);
    ${fence.schema}
  `);
  // `fenced` holds the options of `fencedTransaction`.
  return { connection, fenced: { fence, ...adapters.sqlite(connection) } };
}
