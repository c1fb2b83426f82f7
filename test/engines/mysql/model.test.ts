/** Compares the queue rule in SQL with the one in TypeScript. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SEED } from "../../seed.ts";
import { compareWithModel, leaseRequest, repeatTakeOver } from "../store-model.ts";
import { sample } from "../../support/extent.ts";
import { database, storeOn } from "./database.ts";

const server = database();

for (const seed of sample([1, 2, 3, 4])) {
  test(`seed ${seed}: 150 random commands`, async (t) => {
    const { store } = await storeOn(t, await server());
    await compareWithModel(store, seed, 150);
  });
}

test(`seed ${SEED}: 200 random commands with weights`, async (t) => {
  await compareWithModel((await storeOn(t, await server())).store, SEED, 200, true);
});

test("a request that was released before a steal of its minimum hold does not count as stolen", async (t) => {
  const { store } = await storeOn(t, await server());
  const request = leaseRequest("kept", { minHoldMs: 3_600_000 });
  const { token } = await store.request(request);
  await store.release("kept", request.requestId, token);
  await store.request(leaseRequest("kept", { steal: true }));
  assert.deepEqual(await store.renew([request]), [{ state: "gone", reason: "expired" }]);
});

test("incident 131: a repeated takeover renews the lease and never shortens it", async (t) => {
  await repeatTakeOver((await storeOn(t, await server())).store);
});
