/** The packed library in workerd, the runtime of Cloudflare Workers, which ties each socket and timer to one request. */
import assert from "node:assert/strict";
import { copyFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, afterEach, test } from "node:test";
import { Client } from "pg";
import { freePort } from "../../servers/free-port.ts";
import { installPackage } from "../../servers/npm.ts";
import { startPostgres } from "../../servers/postgres.ts";
import { startRedis } from "../../servers/redis.ts";
import { startProcess, temporaryDirectory } from "../../servers/server-process.ts";
import { connect } from "../../src/index.ts";
import { install, pack } from "../consumers/packed.ts";
import { createTables } from "../fence/library-cases.ts";
import { bundleWorker } from "./bundle.ts";

const WORKERD = "1.20261211.1";
const COMPATIBILITY_DATE = "2026-12-01";
const timeout = 90_000;

const [redis, postgres, packed, directory, port, installed] = await Promise.all([
  startRedis(),
  startPostgres(),
  pack(),
  temporaryDirectory("workerd"),
  freePort(),
  installPackage("workerd", WORKERD),
]);
const file = (name) => join(directory.path, name);
await install(directory.path, [packed.holdfast], ["pg"]);
copyFileSync(join(import.meta.dirname, "worker.ts"), file("worker.ts"));
await bundleWorker(file("worker.ts"), file("bundle.js"));
await createTables(postgres.url, "postgres");
writeFileSync(
  file("config.capnp"),
  `using Workerd = import "/workerd/workerd.capnp";
  const config :Workerd.Config = (
    services = [
      (name = "main", worker = (
        modules = [(name = "worker", esModule = embed "bundle.js")],
        compatibilityDate = "${COMPATIBILITY_DATE}",
        compatibilityFlags = ["nodejs_compat"])),
      (name = "internet", network = (allow = ["127.0.0.1/32"]))],
    sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")]);`,
);
const address = `http://127.0.0.1:${port}`;
const workerd = await startProcess({
  name: "workerd",
  command: createRequire(join(installed, "package.json"))("workerd").default,
  args: ["serve", file("config.capnp"), "--verbose"],
  ready: async () => (await fetch(address)).ok,
});
after(async () => {
  await workerd.kill();
  await Promise.all([redis.stop(), postgres.stop(), directory.remove()]);
  packed.remove();
});

// The runtime logs a promise that another request resolves, a request that it cancels, and uncaught errors.
let logged = workerd.output().length;
afterEach(() => {
  const output = workerd.output().slice(logged);
  logged += output.length;
  assert.equal(output, "");
});

for (const [engine, { url }] of Object.entries({ Redis: redis, PostgreSQL: postgres })) {
  async function call(operation, input) {
    const response = await fetch(address, { method: "POST", body: JSON.stringify({ url, operation, ...input }) });
    const { result, error } = await response.json();
    if (error !== undefined) throw new Error(error);
    return result;
  }
  const times = (length, run) => Promise.all(Array.from({ length }, (_, index) => run(index)));

  test(`${engine}: 36 contending requests never overlap, and each closes its manager`, { timeout }, async () => {
    const tokens = await times(6, async () => {
      const own = [];
      for (let n = 0; n < 6; n++) own.push(await call("hold", { name: "contended", holdMs: 20 }));
      return own;
    });
    assert.equal(new Set(tokens.flat()).size, 36);
  });

  test(`${engine}: holders and waiters outlast their leases while other requests end`, { timeout }, async () => {
    let isDone = false;
    const slow = times(4, (index) => call("hold", { name: `slow ${index % 2}`, holdMs: 4_500, ttlMs: 3_000 }));
    const short = (async () => {
      // oxlint-disable-next-line no-unmodified-loop-condition
      while (!isDone) await call("hold", { name: "short", holdMs: 100, ttlMs: 3_000 });
    })();
    await Promise.all([slow.finally(() => (isDone = true)), short]);
  });

  test(`${engine}: a wait times out, and close releases a held lock`, { timeout }, async (t) => {
    const locks = await connect(url);
    t.after(() => locks.close());
    await call("acquire", { name: "left" });
    assert.ok(await locks.tryAcquire("left"));
    await assert.rejects(call("acquire", { name: "left", waitMs: 300 }), /LOCK_TIMEOUT/);
  });

  test(`${engine}: the lock of a request that ends without close expires`, { timeout }, async () => {
    const first = await call("acquire", { name: "abandoned", ttlMs: 2_000, abandon: true });
    assert.ok(BigInt(await call("acquire", { name: "abandoned" })) > BigInt(first));
  });

  test(`${engine}: concurrent requests share one load`, { timeout }, async () => {
    assert.equal(new Set(await times(8, () => call("load", { name: engine }))).size, 1);
  });

  test(`${engine}: fenced transactions keep every increment`, { timeout }, async () => {
    const name = `counter ${engine}`;
    const client = new Client(postgres.url);
    await client.connect();
    await client.query("INSERT INTO counter VALUES ($1, 0)", [name]);
    await client.end();
    assert.equal(Math.max(...(await times(12, () => call("increment", { name, database: postgres.url })))), 12);
  });
}
