/** Runs the programs and the readiness probe of docs/guide/service.md through an outage and a shutdown. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { Agent, request } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { requireFacility } from "../../servers/facilities.ts";
import { freePort } from "../../servers/free-port.ts";
import { startRedis } from "../../servers/redis.ts";
import { read } from "../../site/markdown.ts";
import { connect } from "../../src/index.ts";
import { start, until } from "../cli/command-line.ts";
import { assertPaused } from "../engines/redis/recovery-stage.ts";
import { programDirectory } from "../fence/transfer-programs.ts";
import { asProgram, blocksOf } from "./examples.ts";

requireFacility("posix");

async function startService(t, framework, changes = {}) {
  const [redis, port, directory] = [await startRedis(), await freePort(), programDirectory()];
  const code = blocksOf("docs/guide/service.md", "ts").find((block) => block.includes(`from "${framework}"`));
  const local = {
    "listen(3000)": `listen(${port}, "127.0.0.1")`,
    '"0.0.0.0", port: 3000': `"127.0.0.1", port: ${port}`,
  };
  writeFileSync(join(directory, "main.ts"), asProgram(code, { ...local, ...changes }));
  const service = start(process.execPath, [join(directory, "main.ts")], { env: { HOLDFAST_URL: redis.url } });
  const locks = await connect(redis.url);
  t.after(async () => {
    service.child.kill("SIGKILL");
    await locks.close();
    await redis.stop();
    rmSync(directory, { recursive: true });
  });
  const send = (method) =>
    fetch(`http://127.0.0.1:${port}/pay`, { method }).then(
      ({ status }) => status,
      () => "refused",
    );
  await until(async () => (await send("POST")) === 200, "the server");
  return { redis, service, locks, send, port };
}

for (const framework of ["express", "fastify"]) {
  test(`${framework}: a request that waits for its lock at SIGTERM finishes, and the process exits`, async (t) => {
    const { service, locks, send, port } = await startService(t, framework, { "waitMs: 2_000": "waitMs: 60_000" });
    const busy = await locks.acquire("order:7");
    // Like a load balancer, this client keeps its connection open after the response.
    const agent = new Agent({ keepAlive: true });
    const response = once(request(`http://127.0.0.1:${port}/pay`, { method: "POST", agent }).end(), "response");
    await until(async () => (await locks.query()).pending.length === 1, "the waiter");
    service.child.kill("SIGTERM");
    await until(async () => (await send("GET")) === "refused", "the server to close");
    await busy.release();
    assert.equal((await response)[0].resume().statusCode, 200);
    assert.equal((await service.finished).signal, "SIGTERM", service.stderr);
    assert.doesNotMatch(service.stderr, /HOLDFAST_SHUTDOWN_HOOK/);
    assert.deepEqual((await locks.query()).held, []);
  });
}

test("fastify: a busy lock is a 409, and an outage a 503", async (t) => {
  const { redis, locks, send } = await startService(t, "fastify");
  await locks.acquire("order:7");
  assert.equal(await send("POST"), 409);
  redis.freeze();
  assert.equal(await send("POST").finally(() => redis.thaw()), 503);
});

test("the readiness probe fails in an outage, and passes during the pause that follows", async (t) => {
  const [, code] = /readiness probe \(health check\), call `([^`]+)`/.exec(read("docs/guide/service.md"));
  assert.ok(read("examples/service/routes.ts").includes(code), "the example service uses the same probe");
  const redis = await startRedis({ durable: true });
  const locks = await connect(redis.url);
  t.after(async () => {
    await locks.close();
    await redis.stop();
  });
  const probe = () => runInNewContext(code, { locks });
  await probe();
  await redis.kill();
  await assert.rejects(probe(), { code: "ENGINE_UNAVAILABLE" });
  await redis.restart();
  await until(() => probe().then(Boolean, () => false), "the probe to pass");
  await assertPaused(locks, "order:7", "restart");
  await probe();
});
