/** PGlite responds without I/O. Unless its adapter yields, a loop of calls keeps the renewal timers from running. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { PGlite } from "@electric-sql/pglite";
import { postgres } from "../../../src/engines/postgres/index.ts";
import { pglite } from "../../../src/engines/postgres/pglite.ts";
import { connect } from "../../../src/index.ts";

let database;
before(async () => (database = await PGlite.create()));
after(() => database.close());

async function assertYields(name, call) {
  let hasTurned = false;
  setImmediate(() => (hasTurned = true));
  await call();
  assert.ok(hasTurned, `${name} settled without a turn of the event loop`);
}

test("each call to a lock manager on PGlite lets the event loop turn", async (t) => {
  const locks = await connect(postgres({ pglite: database }));
  t.after(() => locks.close());
  const held = await locks.acquire("held");

  await assertYields("request", () => locks.request("free", () => {}));
  await assertYields("tryAcquire", () => locks.tryAcquire("held"));
  await assertYields("query", () => locks.query());
  await assertYields("renew", () => held.renew());
  await assertYields("release", () => held.release());
});

test("a statement that fails on PGlite lets the event loop turn", async () => {
  const connection = await pglite(database).connect();
  await assertYields("the statement", () => assert.rejects(connection.run("SELECT 1 / 0"), /division by zero/));
});
