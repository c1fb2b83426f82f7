/** Sets on real servers, from the main thread and from a lock thread. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { eventually, pause } from "../../engine-kit/expect.ts";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { connect } from "../../src/index.ts";
import { threaded } from "../../src/thread/index.ts";
import { NETWORK_ENGINES, startStore } from "../support/stores.ts";

const PATIENCE_MS = 120_000;

for (const engine of NETWORK_ENGINES) {
  void describe(engine, () => {
    test("one of two zero-wait sets succeeds, and waiting sets outlast an outage in which their locks expire", async (t) => {
      const store = await startStore(engine);
      const proxies = await Promise.all(store.servers.map(({ port }) => startFaultProxy(port)));
      const ports = new Map(store.servers.map(({ port }, index) => [`:${port}`, `:${proxies[index].port}`]));
      const url = store.url.replaceAll(/:\d+/g, (port) => ports.get(port) ?? port);
      const direct = await connect(store.url);
      const clients = [await connect(url), await connect(threaded(url, { maxBlockedMs: PATIENCE_MS }))];
      t.after(async () => {
        await Promise.all([direct, ...clients].map((locks) => locks.close()));
        await Promise.all([...proxies.map((proxy) => proxy.close()), store.stop()]);
      });

      for (let round = 0; round < 20; round++) {
        const common = Array.from({ length: 10 }, (_, index) => `z${round}.${index}`);
        const attempts = clients.map((locks, index) =>
          locks.acquireAll([`y${round}.${index}`, ...common], { waitMs: 0 }),
        );
        const winners = (await Promise.allSettled(attempts)).filter((result) => result.status === "fulfilled");
        assert.equal(winners.length, 1, `round ${round}`);
        await winners[0].value.release();
      }

      const holds = (count) =>
        eventually(
          PATIENCE_MS,
          `${count} held`,
          async () => (await direct.query({ prefix: "a" })).held.length === count,
        );
      const busy = await direct.acquire("b");
      const sets = Promise.all(
        clients.map(async (locks, index) =>
          (await locks.acquireAll([`a${index}`, "b"], { ttlMs: 3_000, waitMs: PATIENCE_MS })).release(),
        ),
      );
      await holds(2);
      // The replies must arrive too, because a first request that is interrupted fails.
      await pause(1_000);
      for (const proxy of proxies) {
        proxy.set({ refuse: true });
        proxy.reset();
      }
      await Promise.race([holds(0), sets]);
      for (const proxy of proxies) proxy.set({ refuse: false });
      await busy.release();
      await sets;
    });
  });
}
