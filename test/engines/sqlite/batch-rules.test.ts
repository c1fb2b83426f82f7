/** Which operations share a transaction, and what a rollback undoes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { FORMAT } from "../../../src/engines/sqlite/schema.ts";
import { Transactions } from "../../../src/engines/sqlite/transactions.ts";

function stage() {
  const log = [];
  const file = { format: FORMAT, lockError: undefined };
  file.writeLock = { comeFirst: () => log.push("urgent"), take: (_, proceed) => proceed(file.lockError) };
  const statements = { get: (name) => ({ run: () => log.push(name), get: () => ({ user_version: file.format }) }) };
  const transactions = new Transactions(file, statements, (error) => error);
  const run = (name, ...options) => transactions.run(() => log.push(name), ...options);
  return { log, file, transactions, run };
}

test("renewals come first, and a transaction takes a bounded amount of each kind of work", async () => {
  const { log, run } = stage();
  await Promise.all([
    run("a", "normal", 63),
    run("b", "release"),
    run("c"),
    run("r", "renewal", 64),
    run("s", "renewal"),
  ]);
  assert.equal(log.join(" "), "urgent urgent urgent r a b commit urgent s c commit");
});

test("a failure undoes its batch and announces nothing, and the other operations are repeated separately", async () => {
  const { log, transactions, run } = stage();
  const work = (name) => () => {
    transactions.afterCommit(() => log.push(`announce-${name}`));
    transactions.onRollback(() => log.push(`undo-${name}`));
    if (name === "b") throw new Error("failed");
    return name;
  };
  const results = await Promise.all(
    ["a", "b"].map((name) => transactions.run(work(name)).catch(({ message }) => message)),
  );
  await Promise.all([run("c"), run("d")]);
  assert.deepEqual(results, ["a", "failed"]);
  assert.equal(log.join(" "), "rollback undo-b undo-a commit announce-a rollback undo-b c d commit");
});

test("nothing is written without the write lock or to a newer format", async () => {
  const { log, file, run } = stage();
  file.lockError = new Error("busy");
  await Promise.all([run("a"), run("r", "renewal")].map((outcome) => assert.rejects(outcome, /busy/)));
  Object.assign(file, { lockError: undefined, format: FORMAT + 1 });
  await assert.rejects(run("b"), /format/);
  assert.deepEqual(log, ["urgent", "rollback"]);
});

test("a loop of transactions yields to the event loop after 64", async () => {
  const { log, run } = stage();
  for (let round = 0; round < 2; round++) {
    const counted = new Promise((resolve) => setImmediate(() => resolve(log.length / 2)));
    for (let count = 0; count < 65; count++) await run("a");
    assert.equal(await counted, 64);
    log.length = 0;
  }
});
