/** The sequences that give plain Redlock two holders, on five real servers A to E, with the guards off and on. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { rejectsWith } from "../../../engine-kit/expect.ts";
import { proxiesTo, startDeployment } from "./deployment.ts";

const [C, D, E] = [2, 3, 4];
const FAULTS = {
  "C restarts without its data": (server) => server.restartEmpty(),
  "the clock of C jumps past the lease": (server) => server.setClockOffset(3_600_000),
};

async function fiveNodes(t, isGuarded) {
  const settings = { maxTtlMs: 600_000, nodeTimeoutMs: 3_000, restartGuard: isGuarded, clockGuard: isGuarded };
  const deployment = await startDeployment(5, { clock: true, settings });
  t.after(() => deployment.stop());
  return deployment;
}

/** A holder that reaches C restores its record there, so it is partitioned from C after the grant. */
async function holdOnFirstThree(t, deployment) {
  const { proxies, urls } = await proxiesTo(t, deployment.servers);
  for (const node of [D, E]) proxies[node].set({ refuse: true });
  const held = await (await deployment.connect({ urls })).acquire("name");
  proxies[C].set({ toServer: "drop", refuse: true });
  return held;
}

for (const [title, inject] of Object.entries(FAULTS)) {
  describe(`a lock is held on A, B and C, and ${title}`, { concurrency: true }, () => {
    test("guards off: a client of C, D and E becomes a second holder", async (t) => {
      const deployment = await fiveNodes(t, false);
      const held = await holdOnFirstThree(t, deployment);
      await inject(deployment.servers[C]);
      const other = await (await deployment.connectTo([C, D, E])).tryAcquire("name");
      assert.ok(held.isHeld() && other?.isHeld());
    });

    test("guards on: C does not count, for a connected client or for a new one", async (t) => {
      const deployment = await fiveNodes(t, true);
      await holdOnFirstThree(t, deployment);
      const connected = await deployment.connectTo([C, D, E]);
      await inject(deployment.servers[C]);
      const clients = [connected, await deployment.connectTo([C, D, E])];
      await Promise.all(
        clients.map((locks, n) => rejectsWith("ENGINE_UNAVAILABLE", locks.tryAcquire(n === 0 ? "name" : "other"))),
      );
      const lock = await (await deployment.connect()).acquire("on the other four");
      await lock.renew();
    });
  });
}
