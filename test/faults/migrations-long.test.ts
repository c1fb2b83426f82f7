/** The nodes of a Redis Cluster stay connected after a migration, which a run must not report as a leak in `close()`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { connect } from "../../src/index.ts";
import { redisClusterDeployment } from "./suite/deployments/redis-cluster.ts";
import { redisScalingDeployment } from "./suite/deployments/redis-scaling.ts";
import { SeededRandom } from "./suite/random.ts";
import { NAMES } from "./suite/workloads/contention.ts";

const MIGRATIONS = {
  "slots moved": redisClusterDeployment,
  "replacements of every node": redisScalingDeployment,
};

for (const [fault, start] of Object.entries(MIGRATIONS)) {
  test(`after ${fault}, only the connections of clients are reported`, async (t) => {
    const random = new SeededRandom(1);
    const deployment = await start(random, "crashes");
    t.after(() => deployment.stop());
    const remains = async () => (await deployment.remains()).join("\n");
    const locks = await connect(deployment.spec.options.url);
    t.after(() => locks.close());
    // MIGRATE connects only to move a key.
    for (const name of NAMES) await locks.acquire(name);

    await deployment.faults.find(({ name }) => name === fault).run(0, random);
    assert.match(await remains(), /cmd=restore-asking/);
    await deployment.endUnrelatedConnections();
    assert.doesNotMatch(await remains(), /cmd=restore-asking/);
    assert.match(await remains(), /user=holdfast/);

    await locks.close();
    await eventually(5_000, "nothing remains", async () => (await remains()) === "");
  });
}
