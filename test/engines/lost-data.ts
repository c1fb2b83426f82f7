/** The test of incident 76, for each engine that can lose its data while its clients stay connected. */
import assert from "node:assert/strict";
import { aborted, eventually, pause, within } from "../../engine-kit/expect.ts";
import { LockLostError, type LockManager } from "../../src/index.ts";

/** Long enough to survive a stall, but recovery from a loss takes at least one lease. */
const TTL_MS = 4_500;
const HANG_MS = 60_000;

export interface Loss {
  /** Connected before the loss and throughout it. */
  readonly clients: readonly LockManager[];
  /**
   * Called while the name has a holder and a waiter. The returned function deletes all data, or restores the data of
   * that moment.
   */
  readonly prepare: () => Promise<() => Promise<void>>;
}

/** Checks that the holder is notified, all waiters are served, and tokens increase. */
export async function loseData({ clients, prepare }: Loss): Promise<void> {
  const [first] = clients;
  assert.ok(first);
  const pending = async (): Promise<number> => (await first.query({ name: "name" })).pending.length;
  // The backup contains this holder and this waiter, whose requests have ended by the time it is restored.
  const old = await first.acquire("name", { ttlMs: TTL_MS });
  const oldWaiter = first.acquire("name", { ttlMs: TTL_MS });
  await eventually(HANG_MS, "it waits", async () => (await pending()) === 1);
  const lose = await prepare();
  await old.release();
  await (await oldWaiter).release();

  let highest = 0n;
  for (let n = 0; n < 20; n++) {
    const lock = await first.acquire("name", { ttlMs: TTL_MS });
    assert.ok(lock.token > highest);
    highest = lock.token;
    await lock.release();
  }
  const holder = await first.acquire("name", { ttlMs: TTL_MS });
  highest = holder.token;
  const waiting = clients.map((locks) => locks.acquire("name", { ttlMs: TTL_MS }));
  await eventually(HANG_MS, "they wait", async () => (await pending()) === clients.length);

  await lose();
  const reason = await within(2 * TTL_MS, "the loss", aborted(holder.signal));
  assert.ok(reason instanceof LockLostError && reason.reason === "expired");
  const served = waiting.map(async (each) => {
    const lock = await each;
    await lock.release();
    return lock.token;
  });
  const tokens = await within(HANG_MS, "all waiters", Promise.all(served));
  assert.equal(new Set(tokens).size, tokens.length);
  assert.ok(tokens.every((token) => token > highest));
  assert.deepEqual(await first.query(), { held: [], pending: [] });
}

/** An operator "clears" a lock by deleting its name's row, while it has a holder and a waiter. */
export async function deleteName(clients: readonly LockManager[], deleteRow: () => Promise<void>): Promise<void> {
  const [first, second, newcomer] = clients;
  assert.ok(first && second && newcomer);
  const held = await first.acquire("cleared", { ttlMs: TTL_MS });
  const waiting = second.acquire("cleared", { ttlMs: TTL_MS });
  await eventually(HANG_MS, "it waits", async () => (await first.query({ name: "cleared" })).pending.length === 1);
  await deleteRow();
  // The name looks free now.
  const another = await within(HANG_MS, "a newcomer", newcomer.acquire("cleared", { ttlMs: TTL_MS }));
  const others = clients.map((locks) => locks.request("cleared", { ttlMs: TTL_MS }, () => pause(10)));
  await pause(100);
  await Promise.all([held.release(), another.release()]);
  await within(HANG_MS, "all requests", Promise.all([...others, waiting.then((lock) => lock.release())]));
}
