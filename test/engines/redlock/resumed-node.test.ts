/** A node that resumes after a long freeze executes the votes that its socket had buffered. */
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../../engine-kit/expect.ts";
import { lockKey } from "../../../src/engines/redlock/scripts.ts";
import { startDeployment } from "./deployment.ts";

const TTL_MS = 5_000;
const NODE_TIMEOUT_MS = 500;

test("a vote that a node casts after the lease has expired is released on reconnection", async (t) => {
  const deployment = await startDeployment(3, { settings: { maxTtlMs: TTL_MS, nodeTimeoutMs: NODE_TIMEOUT_MS } });
  t.after(() => deployment.stop());
  const [server] = deployment.servers;
  const locks = await deployment.connect();
  const isReleased = async (name) => /^\d{16}$/.test(await server.command("GET", lockKey(name)));
  const use = (name, holdMs) => locks.request(name, { ttlMs: TTL_MS }, () => sleep(holdMs));
  await eventually(60_000, "the node votes", () => use("other", 20).then(() => isReleased("other")));

  server.freeze();
  try {
    // The client drops the connection meanwhile, so the release cannot follow the vote.
    await use("name", 6 * NODE_TIMEOUT_MS);
    await sleep(TTL_MS + 1_500);
  } finally {
    server.thaw();
  }
  await eventually(30_000, "the late vote is released", () => use("other", 20).then(() => isReleased("name")));
});
