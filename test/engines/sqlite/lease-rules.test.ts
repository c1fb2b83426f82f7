/** Expiry, minimum holds and ownership transfers in a lock file, on a manual clock. */
import { SqliteStore } from "../../../src/engines/sqlite/store.ts";
import { testTimedModel } from "../timed-model.ts";
import { LockFile } from "./stores.ts";

testTimedModel((t) => {
  const { path, clock } = new LockFile(t);
  return { create: () => new SqliteStore({ path, clock, bootId: "boot" }), advance: (ms) => clock.block(ms) };
});
