/** A URL that enables TLS, and a port that does not speak it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { withPlaintextAdvice } from "../../../src/clients/redis/errors.ts";
import { connect, EngineUnavailableError } from "../../../src/index.ts";
import { server } from "./stage.ts";

async function assertAdvice(url, port) {
  await assert.rejects(connect(url), (error) => {
    assert.ok(error instanceof EngineUnavailableError, String(error));
    assert.ok(error.message.includes(`the server at 127.0.0.1:${port} may not use TLS`), `${url}: ${error.message}`);
    return true;
  });
}

async function listen(t, onData) {
  const listener = createServer((socket) => socket.on("error", () => {}).once("data", () => onData(socket)));
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => void listener.close());
  return listener.address().port;
}

test("rediss:// to a plaintext server names the address and the likely cause", async (t) => {
  const { port } = await server(t);
  const address = `127.0.0.1:${port}`;
  const urls = [
    ...["", "&client=ioredis", "&client=redis"].map((driver) => `rediss://${address}?connectTimeoutMs=200${driver}`),
    `rediss+cluster://${address}?connectTimeoutMs=200`,
    `rediss+sentinel://${address}/main?connectTimeoutMs=200`,
    `redlock:${[0, 1, 2].map((database) => `rediss://${address}/${database}`).join()}?connectTimeoutMs=200`,
  ];
  await Promise.all(urls.map((url) => assertAdvice(url, port)));
});

test("so does the timeout of a driver", () => {
  for (const message of ["Connection timeout", "connect ETIMEDOUT"]) {
    assert.match(withPlaintextAdvice(new Error(message), "cache:6379").message, /cache:6379 may not use TLS/);
  }
});

test("so does a plaintext reply to the handshake", async (t) => {
  const port = await listen(t, (socket) => socket.write("-ERR unknown command\r\n"));
  await assertAdvice(`rediss://127.0.0.1:${port}?connectTimeoutMs=60000`, port);
});

test("a timeout without TLS does not suggest it", async (t) => {
  const port = await listen(t, () => {});
  await assert.rejects(connect(`redis://127.0.0.1:${port}?connectTimeoutMs=100`), /no connection within 100 ms$/);
});
