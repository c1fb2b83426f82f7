/** A client whose event loop is blocked most of the time. */
import { test } from "node:test";
import { rejectsWith, within } from "../../../engine-kit/expect.ts";
import { threeNodes } from "./deployment.ts";

test("recurring blocks do not extend the retries of a read without end", async (t) => {
  const deployment = await threeNodes(t, { nodeTimeoutMs: undefined });
  const locks = await deployment.connect();
  // These nodes still accept connections, so only the allowance for reconnecting ends the retries.
  for (const server of deployment.servers.slice(1)) await server.command("CLIENT", "PAUSE", "100000", "WRITE");
  const blocks = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_300), 1_600);
  try {
    await within(30_000, "the end of the read", rejectsWith("ENGINE_UNAVAILABLE", locks.query({ name: "name" })));
  } finally {
    clearInterval(blocks);
    for (const server of deployment.servers.slice(1)) await server.command("CLIENT", "UNPAUSE");
  }
});
