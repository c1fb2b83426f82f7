/** L1: a store that can detect a closed connection skips the waiters of a process that has exited, but no holder. */
import assert from "node:assert/strict";
import type { HeldLock, LockManager } from "../../src/index.ts";
import type { CaseDefinition, Needs } from "../case.ts";
import { pause, stillPending, within } from "../expect.ts";
import type { Peer } from "../peer.ts";
import type { PeerOptions } from "../peer-hands.ts";
import type { Stage } from "../stage.ts";

const NEEDS: Needs = { peers: "sharing", dropsDisconnectedWaiters: true };
/** For a waiter to provide evidence of its connection, and for the server to notice that it has closed. */
const NOTICE_MS = 1_000;
const LONG_HOLD_MS = 60_000;
/** More than any store lets a waiter overtake, or examines at once. */
const MANY_WAITERS: readonly PeerOptions[] = Array.from({ length: 200 }, () => ({}));

/** Starts a process that queues one request for each entry of `requests`. */
async function waitingPeer(stage: Stage, locks: LockManager, requests: readonly PeerOptions[]): Promise<Peer> {
  const peer = await stage.peer();
  const { pending } = await stage.queue(locks);
  requests.forEach((options, index) => void peer.acquire(`lock ${index}`, stage.name, options));
  await stage.pending(locks, pending.length + requests.length);
  return peer;
}

async function killAndLetNotice(peer: Peer): Promise<void> {
  await pause(NOTICE_MS);
  await peer.kill();
  await pause(NOTICE_MS);
}

/** Releases `holder`, and requires that the requests of `live` are all that remains of the queue. */
async function assertOnlyLiveRemain(
  stage: Stage,
  locks: LockManager,
  holder: HeldLock,
  live: readonly Promise<HeldLock>[],
): Promise<void> {
  await holder.release();
  const { held, pending } = await stage.queue(locks);
  assert.deepEqual(
    { holders: held.map(({ pid }) => pid), waiters: pending.length },
    { holders: live.map(() => process.pid), waiters: 0 },
  );
  const granted = await within(stage.lateMs, "getting past the killed waiters", Promise.all(live));
  await Promise.all(granted.map((lock) => lock.release()));
}

/** Queues a killed process's `dead` requests behind an exclusive holder, and the result of `queueLive` behind them. */
async function assertSkipped(
  stage: Stage,
  dead: readonly PeerOptions[],
  queueLive: (locks: LockManager) => Promise<HeldLock>[],
): Promise<void> {
  const [locks, other] = await Promise.all([stage.connect(), stage.connect()]);
  const holder = await locks.acquire(stage.name);
  // A store needs a connection that is older than the waiters, and a late command makes it underestimate that age.
  await pause(NOTICE_MS);
  const peer = await waitingPeer(stage, locks, dead);
  const live = queueLive(other);
  for (const request of live) request.catch(() => {});
  await stage.pending(locks, dead.length + live.length);
  await killAndLetNotice(peer);
  await assertOnlyLiveRemain(stage, locks, holder, live);
}

export const DEAD_WAITERS: readonly CaseDefinition[] = [
  {
    id: "L1/disconnected-last-waiter",
    title: "a killed waiter is not granted the lock, and leaves no minimum hold",
    needs: { ...NEEDS, traits: ["minHold"] },
    body: (stage) => assertSkipped(stage, [{ minHoldMs: LONG_HOLD_MS }], () => []),
  },
  {
    id: "L1/disconnected-waiters",
    title: "all waiters of a killed process are skipped at once",
    needs: NEEDS,
    body: (stage) => assertSkipped(stage, MANY_WAITERS, (locks) => [locks.acquire(stage.name)]),
  },
  {
    id: "L1/disconnected-readers",
    title: "killed readers and writers do not keep the readers behind them waiting",
    needs: { ...NEEDS, traits: ["shared"] },
    body: (stage) =>
      assertSkipped(stage, [{ mode: "shared" }, {}, { mode: "shared" }], (locks) => [
        locks.acquire(stage.name, { mode: "shared" }),
        locks.acquire(stage.name, { mode: "shared" }),
      ]),
  },
  {
    id: "L1/disconnected-weights",
    title: "the weight of a killed waiter is available to the waiters behind it",
    needs: { ...NEEDS, traits: ["weights"] },
    body: (stage) =>
      assertSkipped(stage, [{ permits: 10, weight: 8 }], (locks) =>
        [4, 3, 3].map((weight) => locks.semaphore(stage.name, { permits: 10 }).acquire({ weight })),
      ),
  },
  {
    id: "L1/disconnected-candidate",
    title: "a killed candidate does not become the leader",
    needs: NEEDS,
    body: (stage) =>
      assertSkipped(stage, [{ candidate: "killed" }], (locks) => [
        locks.election(stage.name).campaign({ value: "running" }),
      ]),
  },
  {
    id: "L1/disconnected-holder",
    title: "a holder that had to wait keeps its lock when its connections close",
    needs: NEEDS,
    body: async (stage) => {
      const locks = await stage.connect();
      const first = await locks.acquire(stage.name);
      const peer = await stage.peer();
      const granted = peer.acquire("lock", stage.name);
      await stage.pending(locks, 1);
      await pause(NOTICE_MS);
      await first.release();
      const { token } = await granted;
      await killAndLetNotice(peer);
      const next = locks.acquire(stage.name);
      await stillPending(NOTICE_MS, "the lock of the killed holder", next);
      assert.equal((await stage.queue(locks)).held[0]?.token, token);
    },
  },
];
