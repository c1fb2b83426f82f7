/** A client whose event loop is blocked most of the time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { rejectsWith, within } from "../../../engine-kit/expect.ts";
import { REDIS_LOGIN } from "../../../servers/redis.ts";
import { threeNodes } from "./deployment.ts";

const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

test("recurring blocks do not extend the retries of a read without end", async (t) => {
  const deployment = await threeNodes(t, { nodeTimeoutMs: undefined });
  const locks = await deployment.connect();
  // These nodes still accept connections, so only the allowance for reconnecting ends the retries.
  for (const server of deployment.servers.slice(1)) await server.command("CLIENT", "PAUSE", "100000", "WRITE");
  const blocks = setInterval(() => block(1_300), 1_600);
  try {
    await within(30_000, "the end of the read", rejectsWith("ENGINE_UNAVAILABLE", locks.query({ name: "name" })));
  } finally {
    clearInterval(blocks);
    for (const server of deployment.servers.slice(1)) await server.command("CLIENT", "UNPAUSE");
  }
});

test("a read reconnects to healthy nodes although every turn of the event loop is blocked", async (t) => {
  const deployment = await threeNodes(t, { nodeTimeoutMs: undefined });
  const locks = await deployment.connect();
  await locks.request("name", () => {});
  await Promise.all(deployment.servers.map((server) => server.command("PING")));
  // The read starts before the client has noticed that its connections are closed.
  const killed = deployment.servers.map((server) => server.command("CLIENT", "KILL", "USER", REDIS_LOGIN.username));
  block(100);
  let blocks = setImmediate(function blockThisTurn() {
    block(700);
    blocks = setImmediate(blockThisTurn);
  });
  try {
    assert.deepEqual((await locks.query({ name: "name" })).held, []);
  } finally {
    clearImmediate(blocks);
    await Promise.all(killed);
  }
});
