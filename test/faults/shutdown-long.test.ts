/** A client of the suite that gets SIGTERM during an outage must exit, or the run would report a leak in Holdfast. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { readHistory } from "../../engine-kit/history/index.ts";
import { createClockShim } from "../../servers/clock-shim.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { SEED } from "../seed.ts";
import { historyPath, startClient } from "./suite/client.ts";
import { DEPLOYMENTS } from "./suite/deployments/index.ts";
import { SeededRandom } from "./suite/random.ts";

test("SIGTERM also ends the campaign of a short-lived manager", async (t) => {
  const { path: directory } = await temporaryDirectory("shutdown");
  const deployment = await DEPLOYMENTS.redis(new SeededRandom(SEED), "crashes");
  const { ttlMs, traits } = deployment;
  const context = { deployment, directory, clock: await createClockShim(directory), onRequests() {} };
  const setting = { seed: SEED, workloads: ["short-lived"], ttlMs, stepMs: 100, intervals: {}, traits };
  const client = await startClient(context, "client", setting, false);
  t.after(() => client.kill().then(() => deployment.stop()));
  await client.ready();

  const [pid] = deployment.servers()[0].pids;
  process.kill(pid, "SIGKILL");
  await eventually(120_000, "a campaign", () => {
    const last = readHistory([historyPath(directory, "client")]).findLast(({ kind }) => kind !== "stalled");
    return last?.kind === "requested" && last.name.startsWith("election:");
  });
  assert.deepEqual(await client.terminate(), []);
});
