/** A caller that cannot write the legacy keys keeps its turn briefly. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Redis } from "ioredis";
import { eventually } from "../../../engine-kit/expect.ts";
import { Redlock } from "../../../src/integrations/redlock-compat/index.ts";
import { locksOn, server } from "../../engines/redis/stage.ts";

const LONG = 600_000;

function clientOf(t, url) {
  const client = new Redis(url).on("error", () => {});
  t.after(() => client.disconnect());
  return client;
}

/** `beforeWrite` receives the legacy key that is about to be set, and may reject. */
function intercepted(client, settings, beforeWrite) {
  const redlock = new Redlock([client], settings).on("error", () => {});
  const evaluate = client.eval.bind(client);
  client.eval = async (script, count, ...rest) => {
    if (script === redlock.scripts.acquireScript.value) await beforeWrite(rest[0][0]);
    return evaluate(script, count, ...rest);
  };
  return redlock;
}

async function setUp(t) {
  const { adminUrl } = await server(t);
  const locks = await locksOn(t, adminUrl);
  const tokenOf = async (name) => (await locks.query({ name })).held[0]?.token;
  return { client: clientOf(t, adminUrl), tokenOf };
}

for (const retryDelay of [20, LONG]) {
  test(`one failed write never costs the turn, with a retryDelay of ${retryDelay}`, { timeout: 60_000 }, async (t) => {
    const { client, tokenOf } = await setUp(t);
    let turn;
    const redlock = intercepted(client, { retryCount: -1, retryDelay, retryJitter: 0 }, async (key) => {
      if (turn !== undefined) return;
      turn = await tokenOf(key);
      throw new Error("Command timed out");
    });
    for (const key of ["first", "after a success"]) {
      turn = undefined;
      const lock = await redlock.acquire([key], LONG);
      assert.equal(await tokenOf(key), turn);
      await lock.release();
    }
  });
}

test("lasting failures end the turn, and later calls on those clients end theirs at the first failure", async (t) => {
  const { client, tokenOf } = await setUp(t);
  const turns = { first: [], later: [] };
  const redlock = intercepted(client, { retryCount: -1, retryDelay: 50, retryJitter: 0 }, async (key) => {
    turns[key].push(await tokenOf(key));
    if (turns.later.length < 2) throw new Error("READONLY replica");
  });
  const first = redlock.acquire(["first"], LONG);
  await eventually(20_000, "a second turn", () => new Set(turns.first).size > 1);
  for (const lock of [await redlock.acquire(["later"], LONG), await first]) await lock.release();
  assert.notEqual(turns.later[0], turns.later[1]);
});

test("successful writes of other keys do not prolong the turn", { timeout: 60_000 }, async (t) => {
  const { client, tokenOf } = await setUp(t);
  const turns = new Set();
  const redlock = intercepted(client, { retryCount: 200, retryDelay: 100, retryJitter: 0 }, async (key) => {
    if (key === "healthy") return;
    await (await redlock.acquire(["healthy"], LONG)).release();
    if (turns.add(await tokenOf(key)).size === 1) throw new Error("CLUSTERDOWN");
  });
  await (await redlock.acquire(["failing"], LONG)).release();
});
