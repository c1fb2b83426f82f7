/** SQLite and system errors from another realm, as in Jest. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { engineError, isBusy, isDiskFull } from "../../../src/engines/sqlite/errors.ts";
import { ConfigError } from "../../../src/index.ts";

/** An error that is not an instance of this realm's `Error`. */
function foreignError(fields: Readonly<Record<string, unknown>>): unknown {
  const error: unknown = runInNewContext(`Object.assign(new Error("foreign"), ${JSON.stringify(fields)})`);
  assert.equal(error instanceof Error, false);
  return error;
}

test("an error from another realm is recognized by its code", () => {
  assert.equal(isBusy(foreignError({ code: "ERR_SQLITE_ERROR", errcode: 261 })), true);
  assert.equal(isDiskFull(foreignError({ errcode: 13 })), true);
  const error = engineError(foreignError({ errcode: 26 }), "locks.db");
  assert.ok(error instanceof ConfigError);
  assert.match(error.message, /^locks.db is not a lock file/);
});

test("a system error becomes a Holdfast error, and a defect stays what it is", () => {
  const codeFor = (code) => engineError(foreignError({ code, syscall: "stat" }), "locks.db").code;
  assert.deepEqual(["EACCES", "ENOENT"].map(codeFor), ["CONFIG", "ENGINE_UNAVAILABLE"]);
  const defect = new TypeError("a defect");
  assert.equal(engineError(defect, "locks.db"), defect);
});
