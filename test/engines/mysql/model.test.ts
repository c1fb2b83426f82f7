/** Compares the queue rule in SQL with the one in TypeScript. */
import { test } from "node:test";
import { SEED } from "../../seed.ts";
import { compareWithModel, repeatTakeOver } from "../store-model.ts";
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

test("incident 131: a repeated takeover renews the lease and never shortens it", async (t) => {
  await repeatTakeOver((await storeOn(t, await server())).store);
});
