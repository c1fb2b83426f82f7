/** Random operations on a name with enough holders to use the queue summary, checked against the queue rule. */
import assert from "node:assert/strict";
import type { LeaseRequest, LeaseStore } from "../../../src/core/contract/lease-store.ts";
import { heldPrefix } from "../../../src/core/contract/queue.ts";
import { leaseRequest } from "../store-model.ts";

/** `beforeStep` may change the procedures. The summary may then grant late, but never early or out of order. */
export async function checkLargeQueue(
  store: LeaseStore,
  seed: number,
  beforeStep?: (step: number) => Promise<unknown>,
) {
  let state = seed;
  const random = (below: number) => (state = (state * 48_271) % 2_147_483_647) % below;
  const name = `large ${seed}`;
  const queue: LeaseRequest[] = [];
  let [held, maxHeld] = [0, 0];
  for (let step = 0; step < 250; step++) {
    await beforeStep?.(step);
    if (queue.length < 12 + random(12)) {
      const limit = [12, 14, 16, Infinity, Infinity, Infinity][random(6)] ?? 1;
      const request = leaseRequest(name, {
        mode: "shared",
        limit,
        ttlMs: 600_000,
        pendingTtlMs: 600_000,
        value: String(step),
      });
      queue.push(request);
      await store.request(request);
    } else {
      const index = random(3) === 0 ? queue.length - 1 : random(queue.length);
      if (index < held) held--;
      await store.withdraw(name, queue.splice(index, 1)[0]?.requestId ?? "");
    }
    const allowed = heldPrefix(queue, held);
    const actual = await store.inspect(name);
    held = beforeStep ? Math.min(allowed, actual.filter(({ token }) => token !== null).length) : allowed;
    maxHeld = Math.max(maxHeld, held);
    assert.deepEqual(
      actual.map(({ value, token }) => [value, token !== null]),
      queue.map(({ value }, index) => [value, index < held]),
      `step ${step}`,
    );
  }
  assert.ok(maxHeld >= 12);
}
