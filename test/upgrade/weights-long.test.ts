/** Weighted requests beside clients of the last release without weights. */
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import { eventually } from "../../engine-kit/expect.ts";
import { assemble } from "../../engine-kit/history/assemble.ts";
import { checkHistory, readHistory } from "../../engine-kit/history/index.ts";
import { holdEndMs, weightOf } from "../../engine-kit/history/operation.ts";
import { buildRelease } from "../../scripts/releases.ts";
import { temporaryDirectory } from "../../servers/exit-cleanup.ts";
import { PausableClock } from "../../src/testing/pausable-clock.ts";
import { SEED } from "../seed.ts";
import { startStore } from "../support/stores.ts";

const RELEASE = "2f4b707";
const PERMITS = 10;
const ROUNDS = 30;
/** Less than a waiter's keep-alive interval, so a limit that stays too low is a violation. */
const HANDOFF_MS = 2_500;
const PATIENCE_MS = 20_000;
const MODULES = {
  old: pathToFileURL(join(await buildRelease(RELEASE), "dist/index.js")).href,
  new: import.meta.resolve("../../src/index.ts"),
};

async function freePermits(locks, name) {
  const semaphore = locks.semaphore(name, { permits: PERMITS });
  const taken = [];
  for (let lock; taken.length <= PERMITS && (lock = await semaphore.tryAcquire()) !== null;) taken.push(lock);
  await Promise.all(taken.map((lock) => lock.release()));
  return taken.length;
}

/** The highest total weight among the holders, and the same while both releases held permits. */
function peaks(operations) {
  const holds = operations.filter(({ grantedAtMs }) => grantedAtMs !== undefined);
  let [peak, mixed] = [0, 0];
  for (const { grantedAtMs: atMs } of holds) {
    const inside = holds.filter((each) => each.grantedAtMs <= atMs && atMs < holdEndMs(each));
    const total = inside.reduce((sum, each) => sum + weightOf(each), 0);
    peak = Math.max(peak, total);
    if (inside.some((each) => weightOf(each) > 1) && inside.some((each) => each.process.startsWith("old")))
      mixed = Math.max(mixed, total);
  }
  return { peak, mixed };
}

for (const engine of ["sqlite", "redis", "postgres", "mysql", "zookeeper"]) {
  // ZooKeeper clients of that release wait for a weighted node as for an exclusive one.
  const sharesPermits = engine !== "zookeeper";

  void describe(`${engine} beside ${RELEASE}`, { timeout: 180_000 }, () => {
    let store, old, current;
    const acquire = (name, weight, locks = current) => locks.semaphore(name, { permits: PERMITS }).acquire({ weight });
    const assertFree = async (name, count) => assert.equal(await freePermits(old, name), sharesPermits ? count : 0);
    before(async () => {
      store = await startStore(engine);
      // The earlier release creates the store, and stays connected while this one upgrades it.
      old = await (await import(MODULES.old)).connect(store.url);
      current = await (await import(MODULES.new)).connect(store.url);
    });
    after(() => Promise.all([old?.close(), current?.close()]).finally(() => store?.stop()));

    test("old clients obtain exactly the remaining permits, and can list weighted requests", async () => {
      const six = await acquire("exact", 6);
      await assertFree("exact", 4);
      const three = await acquire("exact", 3);
      await assertFree("exact", 1);
      const { held, pending } = await old.query({ name: "exact" });
      assert.equal(held.length + pending.length, 2);
      await six.release();
      await assertFree("exact", 7);
      await three.release();
      assert.equal(await freePermits(old, "exact"), PERMITS);
    });

    test("after an old client evicts a weighted holder, the next renewal frees its permits", async () => {
      const [six, three] = [await acquire("evicted", 6), await acquire("evicted", 3)];
      assert.equal(await old.evict("evicted", six.token), true);
      assert.ok((await freePermits(old, "evicted")) <= 7);
      await three.renew();
      if (sharesPermits)
        await eventually(PATIENCE_MS, "7 permits", async () => (await freePermits(old, "evicted")) === 7);
    });

    if (!sharesPermits)
      test("an old client waits for a weighted holder only until it leaves", async () => {
        const two = await acquire("waits", 2);
        const waiting = old.semaphore("waits", { permits: PERMITS }).acquire();
        await eventually(
          PATIENCE_MS,
          "a waiter",
          async () => (await old.query({ name: "waits" })).pending.length === 1,
        );
        await two.release();
        await waiting;
      });

    if (sharesPermits) {
      test("old waiters get exactly the permits of a weighted holder that expires", async (t) => {
        const clock = new PausableClock();
        const factories = await import(`../../src/engines/${engine}/index.ts`);
        const options = engine === "sqlite" ? { path: store.url.slice("sqlite:".length) } : { url: store.url };
        const frozen = await (
          await import(MODULES.new)
        ).connect(factories[engine]({ ...options, clock }), { ttlMs: 3_000 });
        t.after(() => (clock.resume(), frozen.close()));
        await acquire("expires", 4, frozen);
        const stays = await acquire("expires", 3);
        clock.pause();
        const semaphore = old.semaphore("expires", { permits: PERMITS });
        // That release frees a lock whose handle is garbage collected.
        const granted = [];
        for (let n = 0; n < 12; n++)
          semaphore.acquire().then(
            (lock) => granted.push(lock),
            () => {},
          );
        await eventually(PATIENCE_MS, "7 holders", () => stays.renew().then(() => granted.length >= 7));
        const { held, pending } = await current.query({ name: "expires" });
        assert.deepEqual([held.map(({ weight }) => weight), pending.length], [[3, 1, 1, 1, 1, 1, 1, 1], 5]);
      });

      test("an old client cannot take a weighted lock over", async () => {
        const text = await (await acquire("transferred", 6)).handOver();
        await assert.rejects(old.takeOver(text), { code: "CONFIG" });
        await assertFree("transferred", 4);
        assert.ok(await current.takeOver(text));
        await assertFree("transferred", 4);
      });
    }

    test(`a mixed fleet passes the history checker (seed ${SEED})`, async (t) => {
      const cwd = (await temporaryDirectory("weights")).path;
      const ids = ["old1", "new1", "old2", "new2"];
      const clients = [];
      for (const [index, id] of ids.entries()) {
        const parameters = [MODULES[id.slice(0, 3)], store.url, id, String(ROUNDS), String(SEED + 10 * index)];
        const child = fork(join(import.meta.dirname, "weights-program.ts"), parameters, { cwd });
        t.after(() => child.kill("SIGKILL"));
        const exit = once(child, "exit");
        assert.equal((await Promise.race([once(child, "message"), exit]))[0], "connected", id);
        clients.push({ child, exit });
      }
      for (const { child } of clients) child.send("start");
      for (const { exit } of clients) assert.deepEqual(await Promise.resolve(exit), [0, null]);
      const events = readHistory(ids.map((id) => join(cwd, id)));
      const report = checkHistory(events, { passesOnWithinMs: HANDOFF_MS, complete: true });
      assert.deepEqual(report.violations.map(report.draw), []);
      const { peak, mixed } = peaks(assemble(events).operations);
      t.diagnostic(`${engine}: ${report.grants} grants, peak ${peak}, peak with both releases ${mixed}`);
      assert.equal(peak, PERMITS);
      assert.ok(mixed > 2, "the releases never held permits together");
    });
  });
}
