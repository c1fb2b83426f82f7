/** ttlMs, minHoldMs, maxHoldMs and graceMs. */
import assert from "node:assert/strict";
import { inspect } from "node:util";
import type { CaseDefinition } from "../case.ts";
import {
  aborted,
  eventually,
  neverThrows,
  nowMs,
  pause,
  rejection,
  rejectsWith,
  stillPending,
  within,
} from "../expect.ts";
import { ConfigError, EngineUnavailableError, LockLostError, type LeaseOptions } from "../../src/index.ts";
import type { Stage } from "../stage.ts";
import { refusesMinHold } from "./refusals.ts";

const DAY_MS = 86_400_000;

/**
 * Each of these options is rejected before the engine is called: with `ConfigError` for a number out of range, and with
 * `TypeError` for another type.
 */
async function refused(stage: Stage, wrong: readonly LeaseOptions[]): Promise<void> {
  const locks = await stage.connect();
  for (const options of wrong) {
    const calls: (() => Promise<unknown>)[] = [
      () => locks.acquire(stage.name, options),
      () => locks.tryAcquire(stage.name, options),
      () => locks.request(stage.name, options, () => {}),
      () => stage.connect(options),
    ];
    const numbers = Object.values(options).every((value) => typeof value === "number");
    for (const call of calls) {
      const error = await rejection(neverThrows(call));
      assert.ok(
        numbers ? error instanceof ConfigError : error instanceof TypeError,
        `${inspect(options)}: ${String(error)}`,
      );
    }
  }
  await stage.gone(locks);
}

const notMilliseconds = [Number.NaN, -1, "1000", null, {}] as unknown as number[];

const ttlAndGrace: CaseDefinition[] = [
  {
    id: "ttlMs/remaining",
    title: "a new lock has its full lease minus the drift margin",
    needs: { traits: ["lease"] },
    otherwise: {
      title: "on a session engine, ttlMs has no effect and remainingMs() reports the session's lease",
      body: async (stage) => {
        const locks = await stage.connect();
        const long = await locks.acquire(`${stage.name} long`, { ttlMs: DAY_MS });
        const short = await locks.acquire(`${stage.name} short`, { ttlMs: 100 });
        assert.ok(long.remainingMs() > 0 && long.remainingMs() < DAY_MS / 2);
        assert.ok(Math.abs(long.remainingMs() - short.remainingMs()) < stage.lateMs);
        const { held } = await stage.queue(locks, `${stage.name} long`);
        assert.equal(held[0]?.remainingMs, null);
        await Promise.all([long.release(), short.release()]);
      },
    },
    body: async (stage) => {
      const locks = await stage.connect();
      const startMs = nowMs();
      const lock = await locks.acquire(stage.name, { ttlMs: 10_000 });
      const left = lock.remainingMs();
      assert.ok(left <= 10_000 - 100, `${left} ms left: nothing is kept for clocks that differ`);
      assert.ok(left > 10_000 - 110 - (nowMs() - startMs), `only ${left} ms left`);
      await lock.release();
      const day = await locks.acquire(stage.name, { ttlMs: DAY_MS });
      assert.ok(day.remainingMs() > DAY_MS * 0.98);
      await day.release();
      const short = await locks.tryAcquire(stage.name, { ttlMs: 100 }).catch((error: unknown) => {
        // A busy machine may be unable to confirm the shortest lease in time.
        assert.ok(error instanceof EngineUnavailableError, String(error));
        return null;
      });
      assert.ok((short?.remainingMs() ?? 0) < 100);
      await short?.release();
    },
  },
  {
    id: "ttlMs/default",
    title: "a request's ttlMs overrides the connection's default",
    needs: { traits: ["lease"] },
    body: async (stage) => {
      const locks = await stage.connect({ ttlMs: 70_000 });
      const lock = await locks.acquire(stage.name);
      assert.ok(lock.remainingMs() > 40_000 && lock.remainingMs() < 70_000);
      await lock.release();
      await locks.request(stage.name, { ttlMs: 200_000 }, async (own) => {
        assert.ok(own.remainingMs() > 100_000 && own.remainingMs() < 200_000);
      });
    },
  },
  {
    id: "ttlMs/renewed",
    title: "a lock is renewed for as long as it is held",
    timingSensitive: "a short lease must be renewed in time",
    needs: {},
    body: async (stage) => {
      const ttlMs = stage.steadyTtlMs;
      const [locks, other] = await Promise.all([stage.connect({ ttlMs }), stage.connect()]);
      const lock = await locks.acquire(stage.name);
      const { token } = lock;
      const lease = stage.watchLease(lock);
      await pause(ttlMs * 1.7);
      const rival = await other.tryAcquire(stage.name);
      lease.assumeRenewed();
      assert.ok(lock.isHeld(), `lost: ${String(lock.signal.reason)}, ${lock.remainingMs()} ms left`);
      assert.equal(lock.signal.aborted, false);
      assert.equal(lock.token, token);
      assert.equal(rival, null);
      await lock.release();
    },
  },
  {
    id: "ttlMs/waiting",
    title: "a request is kept alive for as long as it waits, and keeps its place",
    timingSensitive: "a short lease must be renewed in time",
    // On two cores, cases that start many processes at once would delay the renewals.
    needs: { alone: true },
    body: async (stage) => {
      const ttlMs = stage.steadyTtlMs;
      const [left, right] = await Promise.all([stage.connect(), stage.connect({ ttlMs })]);
      const holder = await left.acquire(stage.name);
      // A waiter does not expose its lease, so a lock on the same connection shows whether renewals were late.
      const lease = stage.watchLease(await right.acquire(`${stage.name} probe`));
      const waiting = right.acquire(stage.name);
      await stage.pending(left, 1);
      const since = (await stage.queue(left)).pending[0]?.sinceMs;
      await stillPending(ttlMs * 1.7, "waiting", waiting);
      const [entry] = (await stage.queue(left)).pending;
      lease.assumeRenewed(ttlMs / 3);
      assert.ok(entry !== undefined && entry.sinceMs === since, "the waiter lost its place");
      await holder.release();
      await (await within(stage.hangMs, "a long wait", waiting)).release();
    },
  },
  {
    id: "ttlMs/fractions",
    title: "fractional milliseconds are accepted",
    needs: {},
    body: async (stage) => {
      const options = {
        ttlMs: 80_000 / 3,
        graceMs: 100 / 3,
        ...(stage.traits.minHold && { minHoldMs: 20 / 3 }),
      };
      const locks = await stage.connect(options);
      const lock = await locks.acquire(stage.name);
      const waiting = locks.acquire(stage.name);
      await stage.pending(locks, 1);
      await lock.renew();
      await lock.release();
      await (await within(stage.hangMs, "the next one", waiting)).release();
    },
  },
  {
    id: "ttlMs/checked",
    title: "must be a number from 100 to 86,400,000",
    needs: {},
    body: (stage) =>
      refused(
        stage,
        [99, DAY_MS + 1, Infinity, ...notMilliseconds].map((ttlMs) => ({ ttlMs })),
      ),
  },
  {
    id: "graceMs/before-the-deadline",
    title: "the signal aborts graceMs before the deadline, while the lock is still held",
    timingSensitive: "a timer must fire within the grace period",
    needs: { hooks: ["freezeServer", "thawServer"], traits: ["lease"] },
    body: async (stage) => {
      const ttlMs = stage.steadyTtlMs;
      const graceMs = ttlMs / 2;
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name, { ttlMs, graceMs });
      const aborting = aborted(lock.signal).then((reason) => ({
        reason,
        left: lock.remainingMs(),
        held: lock.isHeld(),
      }));
      const thaw = await stage.freeze();
      const { reason, left, held } = await within(ttlMs + stage.lateMs, "the signal", aborting);
      await thaw();
      if (!held) stage.assumeNoStall(graceMs / 2);
      assert.ok(reason instanceof LockLostError && reason.reason === "expired", String(reason));
      assert.ok(held && left > 0, "no time was left to stop");
      assert.ok(left <= graceMs + 50, `it aborted ${left} ms before the deadline`);
      await lock.release();
    },
  },
  {
    id: "graceMs/before-the-longest-hold",
    title: "the signal aborts graceMs before maxHoldMs, while the lock is still held",
    timingSensitive: "a timer must fire within the grace period",
    needs: {},
    body: async (stage) => {
      const ttlMs = stage.steadyTtlMs;
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name, { graceMs: ttlMs / 2, maxHoldMs: ttlMs * 0.75 });
      const reason = await within(ttlMs + stage.lateMs, "the signal", aborted(lock.signal));
      assert.ok(reason instanceof LockLostError && reason.reason === "max-hold", String(reason));
      if (!lock.isHeld()) stage.assumeNoStall(ttlMs / 4);
      const left = lock.remainingMs();
      assert.ok(lock.isHeld() && left > 0 && left <= ttlMs / 2 + 50, `${left} ms were left to stop`);
      await lock.release();
    },
  },
  {
    id: "graceMs/checked",
    title: "must be from 0 to half of ttlMs, and less than maxHoldMs",
    needs: {},
    body: (stage) =>
      refused(stage, [
        ...notMilliseconds.map((graceMs) => ({ graceMs })),
        { ttlMs: 1_000, graceMs: 501 },
        { ttlMs: 1_000, graceMs: Infinity },
        { ttlMs: 1_000, graceMs: 400, maxHoldMs: 400 },
      ]),
  },
];

const minHold: CaseDefinition[] = [
  {
    id: "minHoldMs/released-early",
    title: "a lock that is released early stays reserved until the minimum hold expires",
    incidents: [64],
    needs: { traits: ["minHold"] },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const kept = `${stage.name} kept`;
      await left.request(kept, { minHoldMs: 60_000 }, () => {});
      assert.equal(await right.tryAcquire(kept), null);
      assert.equal((await stage.queue(right, kept)).held.length, 1, "it is listed as held");
      const minHoldMs = 900;
      const startMs = nowMs();
      const lock = await left.acquire(stage.name, { minHoldMs });
      await lock.release();
      assert.equal(lock.isHeld(), false);
      const next = await within(minHoldMs + stage.lateMs, "the next one", right.acquire(stage.name));
      assert.ok(nowMs() - startMs >= minHoldMs * 0.98, "the minimum hold was cut short");
      assert.ok(next.token > lock.token);
      await next.release();
      await stage.gone(left, stage.lateMs);
    },
  },
  {
    id: "minHoldMs/held-longer",
    title: "has no effect on a lock that is held for longer",
    needs: { traits: ["minHold"] },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const lock = await left.acquire(stage.name, { minHoldMs: 100 });
      await pause(150);
      await lock.release();
      const next = await right.tryAcquire(stage.name);
      assert.ok(next);
      await next.release();
    },
  },
  {
    id: "minHoldMs/exit",
    title: "survives closing the connection",
    incidents: [64],
    needs: { traits: ["minHold"] },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const kept = `${stage.name} kept`;
      const lock = await left.acquire(kept, { minHoldMs: 60_000 });
      const minHoldMs = 900;
      const startMs = nowMs();
      await left.acquire(stage.name, { minHoldMs });
      await left.close({ finishMs: 0 });
      assert.equal(await right.tryAcquire(lock.name), null);
      const next = await within(minHoldMs + stage.lateMs, "the next one", right.acquire(stage.name));
      assert.ok(nowMs() - startMs >= minHoldMs * 0.98, "the minimum hold was cut short");
      await next.release();
    },
  },
  {
    id: "minHoldMs/scoped",
    title: "request resolves on release, and failed attempts leave no minimum hold",
    needs: { traits: ["minHold"] },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const holder = await left.acquire(stage.name);
      assert.equal(await right.tryAcquire(stage.name, { minHoldMs: DAY_MS }), null);
      await rejectsWith("LOCK_TIMEOUT", right.acquire(stage.name, { minHoldMs: DAY_MS, waitMs: 1_000 }));
      await holder.release();
      await within(
        stage.lateMs,
        "the scoped form",
        left.request(stage.name, { minHoldMs: 600 }, () => {}),
      );
      const next = await within(600 + stage.lateMs, "the next one", right.acquire(stage.name));
      await next.release();
    },
  },
  {
    id: "minHoldMs/undelivered",
    title: "a grant that crosses an abort is withdrawn without its minimum hold",
    needs: { traits: ["minHold"] },
    otherwise: refusesMinHold,
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      for (let round = 0; round < 8; round++) {
        const holder = await left.acquire(stage.name);
        const controller = new AbortController();
        const waiting = right.acquire(stage.name, { minHoldMs: DAY_MS, signal: controller.signal });
        await stage.pending(left, 1);
        const releasing = holder.release();
        if (round % 2 > 0) await pause(round / 4);
        controller.abort();
        const lock = await waiting.catch(() => null);
        await releasing;
        if (lock !== null) {
          await lock.release();
          assert.ok(await left.evict(stage.name, lock.token, { graceMs: 0 }), "a minimum hold can be evicted manually");
        }
        await stage.gone(left, stage.takeoverMs);
      }
    },
  },
  {
    id: "minHoldMs/checked",
    title: "must be from 0 to 86,400,000",
    needs: {},
    body: (stage) =>
      refused(
        stage,
        [DAY_MS + 1, Infinity, ...notMilliseconds].map((minHoldMs) => ({ minHoldMs })),
      ),
  },
];

const maxHold: CaseDefinition[] = [
  {
    id: "maxHoldMs/lost",
    title: 'the lock is lost with reason "max-hold" and granted to the next waiter',
    incidents: [14],
    needs: {},
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const lock = await left.acquire(stage.name, { ttlMs: 30_000, maxHoldMs: 400 });
      const waiting = right.acquire(stage.name);
      assert.ok(lock.remainingMs() <= 400);
      const reason = await within(400 + stage.lateMs, "the signal", aborted(lock.signal));
      assert.ok(reason instanceof LockLostError && reason.reason === "max-hold", String(reason));
      assert.equal(lock.isHeld(), false);
      await (await within(stage.lateMs, "the next one", waiting)).release();
      await rejectsWith("LOCK_LOST", lock.renew());
      await lock.release();
    },
  },
  {
    id: "maxHoldMs/not-reached",
    title: "has no effect on a lock that is released in time",
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name, { maxHoldMs: 300 });
      await lock.release();
      const next = await locks.acquire(stage.name);
      await pause(350);
      assert.equal(lock.signal.aborted, false);
      assert.ok(next.isHeld());
      await next.release();
    },
  },
  {
    id: "maxHoldMs/scoped",
    title: "the scoped form rejects with LockLostError and nothing is left",
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const error = await rejectsWith(
        "LOCK_LOST",
        within(
          300 + stage.lateMs,
          "the scoped form",
          locks.request(stage.name, { maxHoldMs: 300 }, async (lock) => {
            await aborted(lock.signal);
            return "too late";
          }),
        ),
      );
      assert.ok(error instanceof LockLostError && error.reason === "max-hold");
      await eventually(stage.lateMs, "the name is free", async () => {
        const lock = await locks.tryAcquire(stage.name);
        await lock?.release();
        return lock !== null;
      });
    },
  },
  {
    id: "maxHoldMs/checked",
    title: "must be positive",
    needs: {},
    body: (stage) =>
      refused(
        stage,
        [0, ...notMilliseconds].map((maxHoldMs) => ({ maxHoldMs })),
      ),
  },
];

export const LEASE_OPTIONS: readonly CaseDefinition[] = [...ttlAndGrace, ...minHold, ...maxHold];
