/** The guarantees hold when features are combined. */
import assert from "node:assert/strict";
import type { CaseDefinition } from "../case.ts";
import { aborted, nowMs, pause, rejectsWith, runningTime, within } from "../expect.ts";

const MINUTE_MS = 60_000;
const DEFAULT_TTL_MS = 30_000;
const MAX_BLOCKED_MS = 10_000;

export const COMBINATIONS: readonly CaseDefinition[] = [
  {
    id: "ttlMs/after-waiting",
    title: "a lock that had to wait starts with at least two thirds of ttlMs, for the holder and in the store",
    needs: { traits: ["lease"] },
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      for (const ttlMs of [MINUTE_MS / 2, 10 * MINUTE_MS]) {
        const holder = await left.acquire(stage.name);
        const waiting = right.acquire(stage.name, { ttlMs });
        await stage.pending(left, 1);
        const earliestEndMs = nowMs() + (2 / 3) * ttlMs;
        await holder.release();
        const lock = await waiting;
        assert.ok(lock.remainingMs() + nowMs() >= earliestEndMs, `the holder has ${lock.remainingMs()} of ${ttlMs} ms`);
        const storedMs = (await stage.queue(left)).held[0]?.remainingMs ?? 0;
        assert.ok(storedMs + nowMs() >= earliestEndMs, `the store has ${storedMs} of ${ttlMs} ms`);
        await lock.release();
      }
    },
  },
  {
    id: "L1/killed-waiter-with-a-long-lease",
    title: "a crashed waiter blocks the queue for at most 10 s, with the default ttlMs or a longer one",
    needs: { traits: ["lease"], peers: "sharing" },
    body: async (stage) => {
      const [locks, peer] = await Promise.all([stage.connect(), stage.peer()]);
      const holders = [];
      for (const ttlMs of [DEFAULT_TTL_MS, 60 * MINUTE_MS]) {
        const name = `${stage.name} ${ttlMs}`;
        holders.push(await locks.acquire(name));
        void peer.acquire(name, name, { ttlMs });
        await stage.pending(locks, 1, name);
      }
      await peer.kill();
      await runningTime(500); // Lets a keep-alive in flight arrive while the request is still pending.
      for (const holder of holders) {
        await holder.release();
        const blockedMs = (await locks.query({ name: holder.name })).held[0]?.remainingMs ?? 0;
        assert.ok(blockedMs <= MAX_BLOCKED_MS, `the crashed waiter holds the lock for ${blockedMs} ms`);
      }
    },
  },
  {
    id: "loss/unconfirmed-shorter-lease",
    title:
      "after an unconfirmed renewal to a shorter lease, the signal aborts at the deadline that remainingMs() reports",
    needs: { traits: ["lease"], hooks: ["freezeServer", "thawServer"] },
    body: async (stage) => {
      const lock = await (await stage.connect()).acquire(stage.name, { ttlMs: 10 * MINUTE_MS });
      const losing = aborted(lock.signal);
      await stage.freeze();
      lock.renew({ ttlMs: 1_000 }).catch(() => {});
      await pause(200);
      // A store never shortens a lease, so an engine may also keep relying on the old one.
      if (lock.remainingMs() <= 1_000) await within(1_000 + stage.lateMs, "the signal", losing);
      else await pause(1_000);
      const wasAborted = lock.signal.aborted;
      assert.equal(lock.isHeld(), !wasAborted);
    },
  },
  {
    id: "evict/notified-within-grace",
    title: "an evicted holder is notified within the grace period, even if no renewal is due",
    needs: { traits: ["minHold"] },
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const lock = await left.acquire(stage.name, { ttlMs: 10 * MINUTE_MS });
      const losing = aborted(lock.signal);
      assert.ok(await right.evict(stage.name, lock.token, { graceMs: stage.lateMs }));
      await within(stage.lateMs, "notifying the holder", losing);
    },
  },
  {
    id: "handOver/after-eviction",
    title: "an evicted holder cannot transfer its lock, whether or not it knows of the eviction",
    needs: { traits: ["handOver"], hooks: ["dropWakeups"] },
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      await stage.dropWakeups();
      for (const graceMs of stage.traits.minHold ? [0, MINUTE_MS] : [0]) {
        const name = `${stage.name} ${graceMs}`;
        const lock = await left.acquire(name);
        assert.ok(await right.evict(name, lock.token, { graceMs }));
        const next = await right.tryAcquire(name);
        await rejectsWith("LOCK_LOST", lock.handOver({ ttlMs: MINUTE_MS }));
        assert.equal(await right.tryAcquire(name), null, "the failed transfer freed the lock");
        await next?.release();
        await lock.release();
      }
    },
  },
  {
    id: "handOver/race",
    title: "exactly one of several connections that take over at the same time succeeds",
    needs: { traits: ["handOver"] },
    body: async (stage) => {
      const managers = await Promise.all([stage.connect(), stage.connect(), stage.connect()]);
      let lock = await managers[0].acquire(stage.name);
      for (let round = 0; round < 8; round++) {
        const text = await lock.handOver({ ttlMs: MINUTE_MS });
        const results = await Promise.all(managers.map((locks) => locks.takeOver(text)));
        const winners = results.filter((each) => each !== null);
        assert.equal(winners.length, 1);
        assert.ok(winners[0] !== undefined && winners[0].token > lock.token);
        lock = winners[0];
        assert.equal(await managers[0].tryAcquire(stage.name), null, "a loser freed the lock");
      }
      await lock.release();
    },
  },
];
