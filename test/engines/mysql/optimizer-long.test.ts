import assert from "node:assert/strict";
import { test } from "node:test";
import { openUncheckedSession } from "../../../src/engines/mysql/connector.ts";
import { resolveOptions } from "../../../src/engines/mysql/options.ts";
import { database } from "./database.ts";

const server = database();

test("sessions turn off the split of derived tables, in which MariaDB can crash", async (t) => {
  const { url, isMysql } = await server();
  const session = await openUncheckedSession(resolveOptions({ url }));
  t.after(() => session.end());
  const [{ flags }] = await session.query("SELECT @@SESSION.optimizer_switch AS flags");
  assert.equal(/split_materialized=(\w+)/.exec(String(flags))?.[1], isMysql ? undefined : "off");
});
