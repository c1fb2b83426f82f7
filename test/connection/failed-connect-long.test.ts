/** A failed `connect` returns no manager to close, so it must close its own connections, however far it got. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { eventually } from "../../engine-kit/expect.ts";
import { connect } from "../../src/index.ts";
import { NETWORK_ENGINES, startStore, urlWithSecret } from "../support/stores.ts";
import { startRelay } from "./relay.ts";

const TIMEOUT_MS = 1_000;
const MAX_STEPS = 100;

for (const engine of NETWORK_ENGINES) {
  describe(engine, () => {
    let store;
    before(async () => {
      store = await startStore(engine);
      await (await connect(store.url)).close();
    });
    after(() => store?.stop());

    test("a server that stops answering at any step leaves no connection, and the engine can try again", async (t) => {
      const relay = await startRelay(store);
      t.after(() => relay.close());
      const { fromUrl } = await import(`../../src/engines/${engine}/index.ts`);
      const timeouts = `connectTimeoutMs=${TIMEOUT_MS}${["zookeeper", "redlock"].includes(engine) ? "" : `&commandTimeoutMs=${TIMEOUT_MS}`}`;
      const target = await fromUrl(`${relay.url}${relay.url.includes("?") ? "&" : "?"}${timeouts}`);
      for (let steps = 1; steps < MAX_STEPS; steps++) {
        relay.maxActivity = relay.activity + steps;
        const locks = await connect(target).catch((error) => assert.equal(error.code, "ENGINE_UNAVAILABLE", error));
        relay.maxActivity = Infinity;
        await locks?.close();
        await eventually(10_000, `no connection remains after ${steps} steps`, () => relay.clients.size === 0);
        if (locks !== undefined) return assert.notEqual(steps, 1);
      }
      assert.fail("the engine never connected");
    });

    test("a refused login leaves no connection", async (t) => {
      const relay = await startRelay({ ...store, url: urlWithSecret(store, "wrong") });
      t.after(() => relay.close());
      await assert.rejects(connect(relay.url), { code: "CONFIG" });
      await eventually(10_000, "no connection remains", () => relay.clients.size === 0);
    });
  });
}
