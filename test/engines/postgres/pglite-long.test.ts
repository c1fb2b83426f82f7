/** PGlite responds without I/O. Unless its adapter yields, a loop of calls keeps the renewal timers from running. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { PGlite } from "@electric-sql/pglite";
import { postgres } from "../../../src/engines/postgres/index.ts";
import { pglite } from "../../../src/engines/postgres/pglite.ts";
import { connect } from "../../../src/index.ts";
import { assertYields } from "../../support/event-loop.ts";

let database;
before(async () => (database = await PGlite.create()));
after(() => database.close());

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

const SETUPS = {
  "after the timers were mocked": "process.getBuiltinModule('node:test').mock.timers.enable()",
  "without a global setImmediate": "delete globalThis.setImmediate",
};

for (const [name, setup] of Object.entries(SETUPS)) {
  test(`PGlite grants a lock if Holdfast is imported ${name}`, async () => {
    const program = `
      const pglite = await (await import("@electric-sql/pglite")).PGlite.create();
      ${setup};
      const { connect } = await import("./src/index.ts");
      const { postgres } = await import("./src/engines/postgres/index.ts");
      const locks = await connect(postgres({ pglite }));
      console.log(await locks.request("job", () => "granted"));
      process.exit();
    `;
    const args = ["--input-type=module", "--eval", program];
    const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: 180_000 });
    assert.equal(stdout, "granted\n");
  });
}
