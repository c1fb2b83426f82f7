/** The state that a handle reports. */
import assert from "node:assert/strict";
import type { CaseDefinition } from "../case.ts";
import { nowMs, pause, rejectsWith, within } from "../expect.ts";

/** The command budget of an idle connection. */
const FEW_COMMANDS = 2;

export const HANDLE: readonly CaseDefinition[] = [
  {
    id: "handle/fields",
    title: "exposes name, mode and token; toJSON returns the token as a string",
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name);
      assert.equal(lock.name, stage.name);
      assert.equal(lock.mode, "exclusive");
      assert.ok(lock.token > 0n && lock.token < 2n ** 63n);
      assert.deepEqual(JSON.parse(JSON.stringify(lock)), {
        name: stage.name,
        mode: "exclusive",
        token: String(lock.token),
      });
      await lock.release();
    },
  },
  {
    id: "handle/while-held",
    title: "while held: isHeld, assertHeld, remainingMs and an open signal",
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name);
      assert.equal(lock.isHeld(), true);
      lock.assertHeld();
      assert.ok(lock.remainingMs() > 0);
      assert.equal(lock.signal.aborted, false);
      assert.equal(lock.signal, lock.signal);
      await lock.release();
    },
  },
  {
    id: "handle/after-release",
    title: "after release: not held, nothing remains, renew rejects, and the signal has not aborted",
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name);
      const releasing = lock.release();
      assert.equal(lock.isHeld(), false, "held while its release is in flight");
      await releasing;
      assert.equal(lock.isHeld(), false);
      assert.equal(lock.remainingMs(), 0);
      assert.throws(() => lock.assertHeld(), { code: "CLOSED" });
      await rejectsWith("CLOSED", lock.renew());
      await pause(30);
      assert.equal(lock.signal.aborted, false);
      await lock.release();
    },
  },
  {
    id: "handle/dispose",
    title: "supports asynchronous disposal only",
    needs: {},
    body: async (stage) => {
      const [left, right] = await Promise.all([stage.connect(), stage.connect()]);
      const lock = await left.acquire(stage.name);
      assert.equal(Symbol.dispose in lock, false);
      await lock[Symbol.asyncDispose]();
      const next = await right.tryAcquire(stage.name);
      assert.ok(next);
      await next[Symbol.asyncDispose]();
    },
  },
  {
    id: "handle/renew",
    title: "renew restores the full lease",
    needs: { traits: ["lease"] },
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name, { ttlMs: 20_000 });
      await pause(200);
      const startMs = nowMs();
      await lock.renew();
      // The margin for clock drift is 1 % + 2 ms.
      assert.ok(lock.remainingMs() + nowMs() - startMs > 19_750);
      assert.ok(lock.isHeld());
      await lock.release();
    },
  },
  {
    id: "handle/lease-length",
    title: "renew({ ttlMs }) changes the lease length",
    needs: { traits: ["lease"] },
    otherwise: {
      title: "renew({ ttlMs }) is refused where the lease is a session's",
      body: async (stage) => {
        const locks = await stage.connect();
        const lock = await locks.acquire(stage.name);
        await rejectsWith("NOT_SUPPORTED", lock.renew({ ttlMs: 60_000 }));
        await lock.renew({});
        await lock.release();
      },
    },
    body: async (stage) => {
      const locks = await stage.connect();
      const lock = await locks.acquire(stage.name, { graceMs: 100 });
      await lock.renew({ ttlMs: 60_000 });
      assert.ok(lock.remainingMs() > 50_000 && lock.remainingMs() < 60_000, `${lock.remainingMs()} ms left`);
      const [held] = (await stage.queue(locks)).held;
      assert.ok((held?.remainingMs ?? 0) > 50_000, `the engine keeps it for ${held?.remainingMs} ms`);
      await lock.renew({ ttlMs: 20_000 });
      assert.ok(lock.remainingMs() > 10_000 && lock.remainingMs() < 20_000, `${lock.remainingMs()} ms left`);
      for (const ttlMs of [99, 199, Infinity]) await rejectsWith("CONFIG", lock.renew({ ttlMs }));
      assert.ok(lock.isHeld());
      await lock.release();
      await stage.gone(locks, stage.lateMs);
    },
  },
  {
    id: "handle/late-renewal",
    title: "a renewal in flight during release rejects and has no effect",
    incidents: [13],
    needs: {},
    body: async (stage) => {
      // A request that the renewal had queued again would remain for this long.
      const locks = await stage.connect({ ttlMs: 60_000 });
      const lock = await locks.acquire(stage.name);
      const renewing = rejectsWith("CLOSED", lock.renew());
      await lock.release();
      await renewing;
      await pause(20);
      assert.equal(lock.isHeld(), false);
      assert.equal(lock.signal.aborted, false);
      await stage.gone(locks, stage.lateMs);
    },
  },
  {
    id: "handle/renewals-end",
    title: "renewals stop after release, however short the hold",
    incidents: [13],
    needs: { hooks: ["countCommands"], traits: ["lease"] },
    body: async (stage) => {
      const ttlMs = 600;
      const locks = await stage.connect({ ttlMs });
      const count = stage.hook("countCommands");
      const idle = async (): Promise<number> => {
        const before = await count();
        await pause(2 * ttlMs);
        return (await count()) - before;
      };
      // A connection's first use may start a cleanup, whose length depends on what earlier cases have left.
      await (await locks.acquire(`${stage.name} first`)).release();
      await idle();
      await (await locks.acquire(stage.name)).release();
      const atFirst = await idle();
      for (let turn = 0; turn < 20; turn++) await (await locks.acquire(`${stage.name} ${turn}`)).release();
      const afterwards = await idle();
      // A hold that kept renewing would send six renewals in this time.
      assert.ok(afterwards <= FEW_COMMANDS, `${afterwards} commands with nothing held, ${atFirst} before`);
      assert.ok(atFirst <= FEW_COMMANDS, `${atFirst} commands with nothing held`);
    },
  },
  {
    id: "handle/of-its-own",
    title: "successive holds of a name share no state",
    incidents: [18],
    needs: {},
    body: async (stage) => {
      const locks = await stage.connect();
      const first = await locks.acquire(stage.name);
      await first.release();
      assert.equal(first.remainingMs(), 0);
      const second = await locks.acquire(stage.name, { ttlMs: 120_000 });
      assert.equal(first.isHeld(), false);
      assert.equal(second.isHeld(), true);
      // Session engines set the lease themselves.
      if (stage.traits.lease === "lease") assert.ok(second.remainingMs() > 60_000, "the earlier lease's time");
      assert.notEqual(first.token, second.token);
      assert.notEqual(first.signal, second.signal);
      await within(stage.lateMs, "releasing", Promise.all([first.release(), second.release()]));
    },
  },
];
