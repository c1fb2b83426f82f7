/** Deadlock detection on real servers under load, with a lock thread among the clients. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pause } from "../../engine-kit/expect.ts";
import { connect } from "../../src/index.ts";
import { threaded } from "../../src/thread/index.ts";
import { ENGINES, startStore } from "../support/stores.ts";

const CLIENTS = 5;
const NESTINGS = 200;
const NAMES = 8;

async function nestAll(clients, isOrdered) {
  const held = new Set();
  let [started, victims] = [0, 0];
  const holding = (locks, name, run) =>
    locks.request(name, async () => {
      assert.ok(!held.has(name), `${name} has two holders`);
      held.add(name);
      await pause(Math.random() * 5)
        .then(run)
        .finally(() => held.delete(name));
    });
  const work = async (locks) => {
    while (started++ < NESTINGS) {
      const first = Math.floor(Math.random() * NAMES);
      const names = [`n${first}`, `n${(first + 1 + Math.floor(Math.random() * (NAMES - 1))) % NAMES}`];
      const [outer, inner] = isOrdered ? names.toSorted() : names;
      await holding(locks, outer, () => holding(locks, inner, () => {})).catch((error) => {
        if (error.code !== "DEADLOCK") throw error;
        victims++;
      });
    }
  };
  await Promise.all(clients.map(work));
  return victims;
}

void describe("nestings", { concurrency: 3 }, () => {
  for (const engine of ENGINES) {
    void test(`${engine}: 200 in random order all end, and 200 in one order have no victim`, async (t) => {
      const store = await startStore(engine);
      const engines = Array.from({ length: CLIENTS }, () => store.url);
      if (engine !== "memory") engines[0] = threaded(store.url, { maxBlockedMs: 120_000 });
      const clients = [];
      t.after(() => Promise.all(clients.map((locks) => locks.close())).then(() => store.stop()));
      for (const each of engines) clients.push(await connect(each, { onDeadlock: "reject" }));

      const victims = await nestAll(clients, false);
      t.diagnostic(`${engine}: ${victims} victims in random order`);
      assert.ok(victims > 0);
      // Long enough for the waiters to search for a cycle.
      const slow = clients[1].request("n7", () => pause(2_500));
      assert.equal(await nestAll(clients, true), 0);
      await slow;
    });
  }
});
