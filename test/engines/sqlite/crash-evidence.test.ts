import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { connect } from "../../../src/index.ts";
import { startProcess, temporaryFolder } from "./workers.ts";

test("a crash is still detected if the first process to notice it dies before committing", async (t) => {
  const path = join(temporaryFolder(t), "locks.db");
  const holder = startProcess(t);
  await holder.connect(path);
  await holder.acquire("x", { ttlMs: 600_000 });
  await holder.kill();
  const witness = `
    import { StatementSync } from "node:sqlite";
    import { connect } from ${JSON.stringify(import.meta.resolve("../../../src/index.ts"))};
    const { run } = StatementSync.prototype;
    let hasNoticed = false;
    StatementSync.prototype.run = function (...values) {
      if (hasNoticed) process.exit(42);
      hasNoticed = this.sourceSQL.includes("SET crashed = 1");
      return run.apply(this, values);
    };
    await (await connect(process.argv[1])).tryAcquire("x");`;
  assert.equal(spawnSync(process.execPath, ["--input-type=module", "-e", witness, `sqlite:${path}`]).status, 42);
  const locks = await connect(`sqlite:${path}`);
  const lock = await locks.tryAcquire("x");
  await locks.close();
  assert.notEqual(lock, null);
});
