/** What the derivation of limits costs other queues. engine-kit/cases/weights.ts and model.test.ts check its results. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ask, counter, database, openTransaction, quietStoreOn } from "./database.ts";

const server = database();
const permit = (name, weight) => ask(name, { mode: "shared", limit: 10, weight });
const derivations = async () => await counter(await server(), "Com_update_multi");

test("only weighted operations derive limits, and they lock no row of another name", async (t) => {
  const { store } = await quietStoreOn(t, await server());
  const before = await derivations();
  for (const name of ["a", "c"]) {
    const requests = Array.from({ length: 12 }, () => permit(name));
    for (const request of requests) await store.request(request);
    await store.renew(requests);
    await store.withdraw(name, requests[0].requestId);
  }
  assert.equal(await derivations(), before);

  for (const name of ["a", "c"]) {
    await openTransaction(t, await server(), `SELECT 1 FROM holdfast_requests WHERE name = '${name}' FOR UPDATE`);
  }
  const waits = await counter(await server(), "Innodb_row_lock_waits");
  const requests = [6, 3, 4].map((weight) => permit("b", weight));
  for (const request of requests) await store.request(request);
  for (const { requestId } of requests) await store.withdraw("b", requestId);
  assert.equal(await counter(await server(), "Innodb_row_lock_waits"), waits);
  assert.ok((await derivations()) > before);
});
