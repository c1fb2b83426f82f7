/** A reservation does not shorten a minimum hold, whether the holder is in the row of its name or in a queue. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { database, locksOn } from "./database.ts";

const server = database();
const RESERVATIONS = {
  "an ownership transfer": (_, lock) => lock.handOver({ ttlMs: 60_000 }),
  "a grace period": (locks, lock) => locks.evict(lock.name, lock.token, { graceMs: 60_000 }),
};

for (const [what, reserve] of Object.entries(RESERVATIONS)) {
  for (const holders of [1, 2]) {
    test(`${what} keeps a longer minimum hold (holders: ${holders})`, async (t) => {
      const locks = await locksOn(t, await server());
      const semaphore = locks.semaphore(t.name, { permits: 2 });
      const lock = await semaphore.acquire({ minHoldMs: 3_600_000 });
      if (holders === 2) await semaphore.acquire();
      await reserve(locks, lock);
      const { held } = await locks.query({ name: t.name });
      const reserved = held.find(({ token }) => token === lock.token);
      assert.ok(reserved.remainingMs > 3_000_000, `the name is held for ${reserved.remainingMs} ms`);
    });
  }
}
