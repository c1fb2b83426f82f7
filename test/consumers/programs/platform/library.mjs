import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { resolve } from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { connect } from "holdfast";

// Longer than the path of a Unix socket may be.
const directory = resolve("deep".repeat(25));
mkdirSync(directory);
const path = resolve(directory, "locks.db");

test("a native path and its URL form share locks, and tokens increase", async (t) => {
  const first = await connect(`sqlite:${path}`);
  const second = await connect(pathToFileURL(path).href.replace("file:", "sqlite:"));
  t.after(() => Promise.all([first.close(), second.close()]));
  const lock = await first.acquire("a");
  assert.equal(await second.tryAcquire("a"), null);
  const next = second.request("a", ({ token }) => token);
  await lock.release();
  assert((await next) > lock.token);
});

test("short-lived processes that do not wait recover the lock of a crashed holder", async () => {
  const start = (code) =>
    spawn(process.execPath, [
      "--input-type=module",
      "-e",
      `import { connect } from "holdfast"; const locks = await connect(process.argv[1], { ttlMs: 3000 }); ${code}`,
      `sqlite:${path}`,
    ]);
  const holder = start('globalThis.lock = await locks.acquire("b"); console.log("held"); setTimeout(() => {}, 60_000)');
  await once(holder.stdout, "data");
  holder.kill("SIGKILL");
  for (let attempts = 1; ; attempts++) {
    const [code] = await once(start('process.exit(await locks.tryAcquire("b") ? 0 : 75)'), "exit");
    if (code === 0) return;
    assert(code === 75 && attempts < 15, `attempt ${attempts} exited with ${code}`);
    await setTimeout(1_000);
  }
});
