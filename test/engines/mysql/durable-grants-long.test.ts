/**
 * InnoDB shows a commit before it is on disk. Each test stalls the disk, lets a grant become visible, and crashes the
 * server. The caller must receive the lock only afterwards, from a commit that survives.
 */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { eventually, pause, within } from "../../../engine-kit/expect.ts";
import { PREVIOUS_RELEASE } from "../../../scripts/releases.ts";
import { createDiskStall } from "../../../servers/disk-stall.ts";
import { temporaryDirectory } from "../../../servers/exit-cleanup.ts";
import { startMariadb } from "../../../servers/mariadb.ts";
import { releaseModule } from "../../upgrade/release-module.ts";
import { ask, locksOn, storeOn } from "./database.ts";

/** A waiter with a longer lease renews before it receives the lock in any case. */
const SHORT = { ttlMs: 10_000 };
/** Longer than the interval between two polls. */
const NOTICE_MS = 700;
/** MariaDB locks its dictionary while it commits new statistics, so on a stalled disk no grant would become visible. */
const SETTINGS = ["innodb-stats-auto-recalc=OFF"];

for (const product of ["MariaDB", "MySQL"]) {
  void describe(product, () => {
    let directory, disk, server;
    before(async () => {
      directory = await temporaryDirectory("disk-stall");
      disk = await createDiskStall(directory.path);
      // In shared memory, MariaDB would map its log instead of writing it.
      server = await startMariadb({ mysql: product === "MySQL", disk: true, env: disk.env, settings: SETTINGS });
    });
    after(async () => {
      await server?.stop();
      await directory?.remove();
    });

    const requestsOf = (name) => server.query("SELECT token FROM holdfast_requests WHERE name = ?", [name]);

    /** `grant` starts a transaction that issues a token above `previous`. `learn` must not resolve before the crash. */
    async function crashAfterGrant(name, previous, grant, learn) {
      await disk.begin();
      try {
        grant().catch(() => {});
        const isVisible = async () => (await requestsOf(name)).some(({ token }) => token > previous);
        await eventually(20_000, "the visible grant", isVisible);
        assert.equal(await Promise.race([learn().then(() => "delivered"), pause(NOTICE_MS)]), undefined);
      } finally {
        await server.kill();
        await disk.end();
        await server.restart();
      }
    }

    const previousRelease = async (t) => {
      const { connect } = await import(await releaseModule(PREVIOUS_RELEASE, { isBuilt: false }));
      const locks = await connect(server.url, SHORT);
      t.after(() => locks.close());
      return locks;
    };
    const otherClient = (t) => locksOn(t, server, {}, SHORT);

    for (const [name, { releaser = otherClient, engine = {}, held = {}, options = {} }] of Object.entries({
      "a wake-up": {},
      "a wake-up with the default lease": { options: { ttlMs: 30_000 } },
      "a wake-up by a reader": { held: { mode: "shared" } },
      "a poll": { engine: { waitingConnections: 0 } },
      "a release of the same client": { releaser: (_, own) => own },
      "a release of the previous version": { releaser: previousRelease },
    })) {
      void test(`${name} delivers no grant that a crash undoes`, async (t) => {
        const locks = await locksOn(t, server, engine, SHORT);
        const holder = await (await releaser(t, locks)).acquire(name, held);
        const waiter = locks.acquire(name, options);
        await eventually(60_000, "the queue", async () => (await requestsOf(name)).length === 2);
        // A grant waits for a check of the server's marker unless that is recent, which this one ensures.
        await locks.request(`${name}, warm-up`, () => {});
        await crashAfterGrant(
          name,
          holder.token,
          () => holder.release(),
          () => waiter,
        );
        const lock = await within(60_000, "the grant after the restart", waiter);
        await lock.renew();
        assert.ok(lock.token > holder.token);
      });
    }

    for (const [name, repeat] of Object.entries({
      "a repeated request": (store, request) => store.request(request),
      "a renewal that is too short to extend the lease": (store, request) =>
        store.renew([{ ...request, ttlMs: 1, pendingTtlMs: 1 }]),
    })) {
      void test(`${name} reports no grant that a crash undoes`, async (t) => {
        const [{ store: releaser }, { store }] = [await storeOn(t, server), await storeOn(t, server)];
        const [holder, waiter] = [ask(name), ask(name)];
        const { token } = await releaser.request(holder);
        await store.request(waiter);
        const release = () => releaser.release(name, holder.requestId, token);
        await crashAfterGrant(name, token, release, () => repeat(store, waiter));
      });
    }

    void test("the handoffs of a batch deliver no grant that a crash undoes", async (t) => {
      const [locks, other] = [await locksOn(t, server, { connections: 1 }, SHORT), await otherClient(t)];
      const names = ["batch 1", "batch 2", "batch 3", "batch 4"];
      const holders = await Promise.all(names.map((name) => locks.acquire(name)));
      const waiters = names.map((name, index) => (index % 2 === 0 ? locks : other).acquire(name));
      for (const name of names)
        await eventually(60_000, "the queue", async () => (await requestsOf(name)).length === 2);
      for (const each of [locks, other]) await each.request("batch, warm-up", () => {});
      const release = () => Promise.all(holders.map((each) => each.release()));
      await crashAfterGrant(names[0], holders[0].token, release, () => Promise.any(waiters));
      for (const [index, lock] of (await within(60_000, "the grants", Promise.all(waiters))).entries()) {
        await lock.renew();
        assert.ok(lock.token > holders[index].token);
        await lock.release();
      }
    });

    void test("a repeated takeover reports no grant that a crash undoes", async (t) => {
      const [{ store: first }, { store: second }] = [await storeOn(t, server), await storeOn(t, server)];
      const [holder, waiter, successor] = [ask("transfer"), ask("transfer"), ask("transfer")];
      const { token } = await first.request(holder);
      await first.request(waiter);
      await first.handOver("transfer", holder.requestId, token, 600_000);
      const repeat = () => second.takeOver({ ...successor, ttlMs: 1 }, token);
      await crashAfterGrant("transfer", token, () => first.takeOver(successor, token), repeat);
    });
  });
}
