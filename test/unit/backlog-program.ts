/** Fills a lock manager with waiters. limits-long.test.ts runs it with a small heap. */
import assert from "node:assert/strict";
import { getHeapStatistics } from "node:v8";
import { limitForHeap } from "../../src/core/locks/pending-limit.ts";
import { memory } from "../../src/engines/memory/index.ts";
import { connect } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

const limit = limitForHeap(getHeapStatistics().heap_size_limit);
const refusal = { code: "ENGINE_UNAVAILABLE", message: new RegExp(`at most ${limit} pending requests`) };
const locks = await connect(memory({ clock: new ManualClock() }));
const work = () => {};

const held = await locks.acquire("a");
const waiters = Promise.all(Array.from({ length: limit }, () => locks.request("a", { waitMs: 60_000 }, work)));
await assert.rejects(locks.request("b", work), refusal);
await assert.rejects(locks.tryAcquire("b"), refusal);
await assert.rejects(locks.acquireAll(["b", "c"]), refusal);
await assert.rejects(locks.semaphore("b", { permits: 2 }).acquire(), refusal);
await assert.rejects(locks.election("b").campaign(), refusal);
await assert.rejects(locks.oncePer("b", "1d", work), refusal);
await held.renew();
await held.release();
await waiters;

const mutex = locks.mutex("a", { reentrant: true });
await mutex.request(async () => {
  for (let count = 0; count < limit; count++) void mutex.request(work);
  await assert.rejects(mutex.request(work), refusal);
});
await locks.close();
