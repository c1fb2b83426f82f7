/** The probe writes to every server of every deployment, and does not mistake an injected freeze for a stall. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { historyArray } from "../../engine-kit/history/index.ts";
import { systemClock } from "../../src/runtime/clock.ts";
import { SEED } from "../seed.ts";
import { DEPLOYMENTS } from "./suite/deployments/index.ts";
import { Probe } from "./suite/probe/probe.ts";
import { SeededRandom } from "./suite/random.ts";
import { until } from "./suite/server-faults.ts";

const WITHOUT_SERVER = new Set(["memory", "sqlite"]);
const FREEZE_MS = 1_500;

for (const [engine, start] of Object.entries(DEPLOYMENTS).filter(([name]) => !WITHOUT_SERVER.has(name))) {
  void test(engine, async (context) => {
    const deployment = await start(new SeededRandom(SEED), "crashes");
    const servers = deployment.servers();
    const stalls = [];
    const probe = new Probe(() => servers, historyArray(stalls));
    context.after(() => probe.stop().then(() => deployment.stop()));
    const moreWrites = (): Promise<void> => {
      const writes = probe.counts.writes + 10 * servers.length;
      return until("the probe writes", async () => probe.counts.writes >= writes).catch(async () =>
        assert.fail(`the probe does not write: ${JSON.stringify(await probe.stop())}`),
      );
    };
    await moreWrites();
    const [pid] = servers[0].pids;
    process.kill(pid, "SIGSTOP");
    const frozenAtMs = systemClock.monotonicMs();
    await sleep(FREEZE_MS);
    process.kill(pid, "SIGCONT");
    await moreWrites();

    const report = await probe.stop();
    assert.deepEqual(report.problems, []);
    assert.equal(report.servers, servers.length);
    const spanning = stalls.filter(({ fromMs, atMs }) => fromMs < frozenAtMs + 300 && atMs > frozenAtMs + FREEZE_MS);
    assert.deepEqual(spanning, []);
  });
}
