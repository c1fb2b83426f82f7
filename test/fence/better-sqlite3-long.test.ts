/** The SQLite adapter on better-sqlite3, which refuses every write while an iterator is open. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { installPackage } from "../../servers/npm.ts";
import { adapters } from "../../src/fence/index.ts";

const Database = createRequire(join(await installPackage("better-sqlite3", "13.2.0"), "index.js"))("better-sqlite3");
const INSERT = "INSERT INTO note VALUES (NULL)";

function open(t) {
  const database = new Database(":memory:");
  t.after(() => database.close());
  database.exec("CREATE TABLE note (n INTEGER PRIMARY KEY)");
  const count = () => database.prepare("SELECT n FROM note").all().length;
  return { database, count, ...adapters.sqlite(database) };
}

test("an iterator that the callback leaves unread does not prevent the commit", async (t) => {
  const { transaction, count } = open(t);
  await transaction((tx) => {
    tx.exec(INSERT);
    tx.prepare("VALUES (1), (2)").iterate().next();
  });
  assert.equal(count(), 1);
});

test("an iterator that bypasses tx does not leave the transaction open", async (t) => {
  const { database, transaction, count } = open(t);
  let rows;
  const failed = transaction((tx) => {
    tx.exec(INSERT);
    rows = database.prepare("VALUES (1), (2)").iterate();
  });
  await assert.rejects(failed, /busy/);
  assert.throws(() => database.exec(INSERT), /busy/, "the driver's own protection is back");
  rows.return();
  assert.deepEqual([database.inTransaction, count()], [false, 0]);
});
