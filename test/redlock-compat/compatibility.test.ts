/** The same programs over the package `redlock` and over `holdfast/redlock`: what both do, and what only ours does. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { Redis } from "ioredis";
import { pause, within } from "../../engine-kit/expect.ts";
import { startFaultProxy } from "../../servers/fault-proxy.ts";
import { startRedis, type RedisServer } from "../../servers/redis.ts";
import { connect, type LockManager } from "../../src/index.ts";
import {
  ExecutionError,
  LockError,
  Redlock,
  type RedlockAbortSignal,
} from "../../src/integrations/redlock-compat/index.ts";

interface AnyLock {
  readonly expiration: number;
  release(): Promise<unknown>;
  extend(duration: number): Promise<AnyLock>;
}

/** What programs use of the package. */
interface AnyRedlock {
  acquire(resources: string[], duration: number, settings?: { retryCount: number }): Promise<AnyLock>;
  extend(lock: AnyLock, duration: number, settings: { retryCount: number }): Promise<AnyLock>;
  release(lock: AnyLock, settings: { retryCount: number }): Promise<unknown>;
  using<T>(resources: string[], duration: number, routine: (signal: RedlockAbortSignal) => Promise<T>): Promise<T>;
  on(event: "error", listener: (error: unknown) => void): unknown;
  quit(): Promise<unknown>;
}

let server: RedisServer;
before(async () => {
  server = await startRedis();
});
after(() => server.stop());

/** By a name that the compiler does not follow: the package's types want another version of ioredis. */
async function original(): Promise<AnyRedlock> {
  const name = "redlock5";
  const { default: Original } = (await import(name)) as {
    default: new (clients: Redis[], settings: object) => AnyRedlock;
  };
  const redlock = new Original([new Redis(server.url)], { retryCount: 10, retryDelay: 50, retryJitter: 10 });
  redlock.on("error", () => {});
  return redlock;
}

const VARIANTS: Readonly<Record<string, () => Promise<AnyRedlock>>> = {
  "the package redlock, on Redis": original,
  "holdfast/redlock, on Redis": async () =>
    new Redlock(() => connect(server.url), { retryCount: 10, retryDelay: 50, retryJitter: 10 }),
  "holdfast/redlock, in memory": async () =>
    new Redlock(() => connect("memory:redlock"), { retryCount: 10, retryDelay: 50, retryJitter: 10 }),
};

for (const [variant, open] of Object.entries(VARIANTS)) {
  void describe(variant, () => {
    let redlock: AnyRedlock;
    before(async () => {
      redlock = await open();
    });
    after(() => redlock.quit());

    void test("a resource is locked until it is released", async () => {
      const lock = await redlock.acquire(["a"], 5_000);
      assert.ok(Math.abs(lock.expiration - Date.now() - 5_000) < 1_000);
      await assert.rejects(redlock.acquire(["a"], 5_000, { retryCount: 0 }));
      await lock.release();
      await (await redlock.acquire(["a"], 5_000, { retryCount: 0 })).release();
    });

    void test("a lock that nobody releases or extends ends by itself, and is not extended afterwards", async () => {
      const lock = await redlock.acquire(["b"], 200);
      const next = await redlock.acquire(["b"], 5_000);
      await assert.rejects(lock.extend(200), { name: "ExecutionError" });
      await next.release();
    });

    void test("an extended lock lives on", async () => {
      let lock = await redlock.acquire(["c"], 2_000);
      for (let round = 0; round < 3; round++) {
        await pause(750);
        lock = await lock.extend(2_000);
      }
      await assert.rejects(redlock.acquire(["c"], 400, { retryCount: 0 }));
      await lock.release();
    });

    void test("extend and release of the instance take settings", async () => {
      const lock = await redlock.acquire(["settings"], 1_000);
      const extended = await redlock.extend(lock, 5_000, { retryCount: 0 });
      assert.ok(extended.expiration - Date.now() > 2_000);
      await redlock.release(extended, { retryCount: 0 });
      await (await redlock.acquire(["settings"], 400, { retryCount: 0 })).release();
    });

    void test("several resources are locked together, or none", async () => {
      const one = await redlock.acquire(["d2"], 5_000);
      await assert.rejects(redlock.acquire(["d1", "d2"], 5_000, { retryCount: 0 }));
      await (await redlock.acquire(["d1"], 5_000, { retryCount: 0 })).release();
      await one.release();
      await (await redlock.acquire(["d1", "d2"], 5_000, { retryCount: 0 })).release();
    });

    void test("using() keeps the lock for as long as the routine takes", async () => {
      const result = await redlock.using(["e"], 1_000, async (signal) => {
        await pause(1_500);
        assert.equal(signal.aborted, false);
        await assert.rejects(redlock.acquire(["e"], 1_000, { retryCount: 0 }));
        return "done";
      });
      assert.equal(result, "done");
      await (await redlock.acquire(["e"], 1_000)).release();
    });

    void test("using() passes on what the routine throws, and releases", async () => {
      const failure = new Error("of the routine");
      await assert.rejects(
        redlock.using(["f"], 1_000, () => Promise.reject(failure)),
        failure,
      );
      await (await redlock.acquire(["f"], 1_000, { retryCount: 0 })).release();
    });
  });
}

void describe("only in holdfast/redlock", () => {
  let locks: LockManager;
  before(async () => {
    locks = await connect("memory:only");
  });
  after(() => locks.close());

  void test("the signal of using() aborts when the lock is taken away, with the reason", async () => {
    const redlock = new Redlock(locks);
    const running = redlock.using(["taken"], 5_000, async (signal) => {
      const [held] = (await locks.query()).held;
      assert.ok(held?.token);
      await locks.evict("taken", held.token);
      while (!signal.aborted) await pause(10);
      throw signal.error ?? new Error("no reason");
    });
    await assert.rejects(within(10_000, "the routine", running), { code: "LOCK_LOST" });
  });

  void test("using() rejects when the lock was taken away, also for a routine that has not looked at its signal", async () => {
    const running = new Redlock(locks).using(["ignored"], 5_000, async () => {
      const [held] = (await locks.query({ name: "ignored" })).held;
      await locks.evict("ignored", held?.token ?? 0n);
      await pause(50);
      return "as if all were well";
    });
    await assert.rejects(running, ExecutionError);
  });

  void test("what only version 4 has: lock, unlock, callbacks, one resource as a string, LockError", async () => {
    const redlock = new Redlock(locks, { retryCount: 0 });
    const lock = await redlock.lock("four", 1_000);
    await assert.rejects(redlock.lock("four", 1_000), LockError);
    await redlock.unlock(lock);
    await assert.rejects(lock.unlock(), ExecutionError, "released twice");
    await new Promise((resolve, reject) => {
      void redlock.lock("four", 1_000, (error, next) => {
        if (next === undefined) reject(error);
        else void next.unlock(resolve);
      });
    });
  });

  void test("clients instead of a function that connects: the error says what to write", () => {
    assert.throws(() => new Redlock([] as never), { name: "TypeError", message: /new Redlock\(\(\) => connect/ });
  });

  void test("a server that is away at the first lock is asked again for the next", async () => {
    let isAway = true;
    const redlock = new Redlock(() => connect(isAway ? "redis://127.0.0.1:1" : "memory:"));
    await assert.rejects(redlock.acquire("start", 1_000), ExecutionError);
    isAway = false;
    await (await redlock.acquire("start", 1_000)).release();
    await redlock.quit();
  });

  void test("a lock may be shorter or longer than any lease", async () => {
    const redlock = new Redlock(locks);
    const short = await redlock.acquire("short", 20);
    const long = await redlock.acquire("short", 10 * 86_400_000);
    assert.equal(short.expiration, 0, "it had ended before the other was granted");
    await long.release();
  });

  void test("a lock that ends while the server is asked to extend it is not extended", async () => {
    const proxy = await startFaultProxy(server.port);
    const redlock = new Redlock(() => connect(`redis://${proxy.address}`));
    const lock = await redlock.acquire("late", 300);
    proxy.set({ delayMs: 100 });
    await pause(250);
    await assert.rejects(lock.extend(5_000), ExecutionError);
    await redlock.quit();
    await proxy.close();
  });

  void test("an extended lock outlives a crash for as long as it was extended", async () => {
    const lock = await new Redlock(locks).acquire("extended", 1_000);
    await lock.extend(60_000);
    const [held] = (await locks.query({ name: "extended" })).held;
    assert.ok((held?.remainingMs ?? 0) > 10_000);
    await lock.release();
  });

  void test("waiters are served in order", async () => {
    const redlock = new Redlock(locks);
    const first = await redlock.acquire("order", 5_000);
    const served: number[] = [];
    const waiting = [1, 2, 3].map(async (each) => {
      const lock = await redlock.acquire("order", 5_000);
      served.push(each);
      await lock.release();
    });
    await first.release();
    await Promise.all(waiting);
    assert.deepEqual(served, [1, 2, 3]);
  });
});
