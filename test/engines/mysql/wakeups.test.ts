/** Waiters and holders learn of changes without a renewal: these tests use bare stores, which never renew automatically. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../../engine-kit/expect.ts";
import { ask, database, quietStoreOn, storeOn } from "./database.ts";

const server = database();

/** Follows the store's events as the lease engine does, until the request is granted. */
function grantOf({ store, granted, checked }, request) {
  return eventually(60_000, "the grant", async () => {
    if (granted.has(request.requestId)) return true;
    return checked.splice(0).includes(request.requestId) && (await store.renew([request]))[0].state === "held";
  });
}

for (const where of ["where it was handed over", "elsewhere"]) {
  test(`incident 141: behind a lock that was handed over, a waiter ${where} is granted at its release`, async (t) => {
    const [first, second] = [await storeOn(t, await server()), await storeOn(t, await server())];
    const third = where === "elsewhere" ? await storeOn(t, await server()) : first;
    const [holder, waiter, successor] = [ask(where), ask(where), ask(where)];
    const { token } = await first.store.request(holder);
    await third.store.request(waiter);
    const grant = grantOf(third, waiter);
    assert.equal(await first.store.handOver(where, holder.requestId, token, 600_000), true);
    assert.equal((await second.store.takeOver(successor, token)).state, "held");
    await second.store.release(where, successor.requestId, 0n);
    await grant;
  });
}

test("incident 141: behind an evicted holder that has stopped, a waiter elsewhere is granted", async (t) => {
  const [{ store }, other] = [await storeOn(t, await server()), await storeOn(t, await server())];
  const [holder, waiter] = [ask("stopped"), ask("stopped")];
  const { token } = await store.request(holder);
  await other.store.request(waiter);
  const grant = grantOf(other, waiter);
  await store.evict("stopped", token, 600_000);
  assert.deepEqual(await store.renew([holder]), [{ state: "gone", reason: "evicted" }]);
  await store.evict("stopped", token);
  await grant;
});

for (const count of [1, 150]) {
  test(`a client with ${count} locks notices an eviction at its next poll`, async (t) => {
    const { store, clock, checked } = await quietStoreOn(t, await server());
    const other = await storeOn(t, await server());
    await Promise.all(Array.from({ length: count - 1 }, (_, n) => store.request(ask(`bystander ${n}`))));
    const victim = ask(`victim ${count}`);
    await other.store.evict(victim.name, (await store.request(victim)).token, 1);
    const [row] = await (
      await server()
    ).query("SELECT kept_until_us - since_us AS us FROM holdfast_names WHERE name = ?", [victim.name]);
    assert.equal(row["us"], 1_500_000, "the grace period covers a poll and a reconnect");
    await clock.advance(500);
    await eventually(60_000, "the hint", () => checked.length > 0);
    assert.deepEqual(checked, [victim.requestId]);
  });
}

for (const waiters of [0, 1]) {
  test(`during an eviction's grace period with ${waiters} waiters, only a steal ends the hold`, async (t) => {
    const { store } = await storeOn(t, await server());
    const name = `grace ${waiters}`;
    const holder = ask(name);
    const { token } = await store.request(holder);
    if (waiters > 0) await store.request(ask(name));
    await store.evict(name, token, 600_000);
    assert.equal(await store.handOver(name, holder.requestId, token, 600_000), false);
    assert.equal((await store.request(holder)).state, "gone", "a late copy of the request does not revive it");
    assert.equal((await store.inspect(name))[0].token, token);
    assert.equal((await store.request(ask(name, { steal: true }))).state, "held");
  });
}

test("readers far from the front are woken with the others", async (t) => {
  const [holder, { store, granted }] = [await quietStoreOn(t, await server()), await quietStoreOn(t, await server())];
  const writer = ask("readers");
  await holder.store.request(writer);
  const readers = Array.from({ length: 120 }, () => ask("readers", { mode: "shared", limit: Infinity }));
  await Promise.all(readers.map((each) => store.request(each)));
  await holder.store.release("readers", writer.requestId, 0n);
  await eventually(60_000, "the last reader", () => granted.has(readers.at(-1).requestId));
});

test("incident 141: the request ahead leaves at the moment at which a waiter learns what to wait for", async (t) => {
  const holder = await storeOn(t, await server());
  const { store, granted, checked } = await storeOn(t, await server());
  const round = async (name: string): Promise<void> => {
    const [held, ahead, behind] = [ask(name), ask(name), ask(name)];
    await holder.store.request(held);
    await store.request(ahead);
    await Promise.all([store.request(behind), store.withdraw(name, ahead.requestId)]);
    await holder.store.release(name, held.requestId, 1n);
    await eventually(60_000, `the waiter for ${name} is told`, () => {
      return granted.has(behind.requestId) || checked.includes(behind.requestId);
    });
    await store.withdraw(name, behind.requestId);
  };
  for (let times = 0; times < 4; times++) {
    await Promise.all(Array.from({ length: 20 }, (_, lane) => round(`141 leaves ${times} ${lane}`)));
  }
});
