/** Each failure fires its alert and no other, and healthy use fires none. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { connect } from "../../../src/index.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { NETWORK_ENGINES, startStore } from "../../support/stores.ts";
import { panelQuery, startPrometheus } from "./prometheus.ts";

const DAY_MS = 86_400_000;

export function alertCases(engine) {
  let store;
  after(async () => (await store)?.stop());
  const scenario = (title, body) =>
    void test(`${engine}: ${title}`, async (t) => {
      const prometheus = await startPrometheus(t);
      const { url, servers } = await (store ??= startStore(engine));
      const locks = await connect(url);
      t.after(() => locks.close());
      await prometheus.scrape(2);
      await body({ ...prometheus, locks, servers, t });
    });

  scenario("healthy use fires no alert", async ({ locks, scrape, assertFired }) => {
    await locks.acquire("until exit");
    await locks.election("healthy").campaign();
    const standby = locks
      .election("healthy")
      .campaign()
      .catch((error) => error.code);
    await scrape(25, async (minute) => {
      await locks.request("work", () => {});
      assert.equal(await locks.tryAcquire("until exit"), null);
      await assert.rejects(locks.acquire("until exit", { waitMs: 0 }), { code: "LOCK_TIMEOUT" });
      await locks.oncePer("daily", "1d", () => {});
      await locks.oncePer("keyed", { period: "1d", runKey: String(minute) }, () => {});
      if (locks.traits.handOver)
        await (await locks.takeOver(await (await locks.acquire("moved")).handOver({ ttlMs: 30_000 }))).release();
    });
    await locks.close();
    assert.equal(await standby, "CLOSED");
    await scrape(5);
    assertFired();
  });

  scenario("the first loss fires LockLost", async ({ locks, scrape, assertFired, assertResolved, assertResults }) => {
    const lock = await locks.acquire("evicted");
    const lost = once(lock.signal, "abort");
    await locks.evict("evicted", lock.token, { graceMs: 0 });
    await lock.renew().catch(() => {});
    await lost;
    await scrape(2);
    assertFired("LockLost");
    assertResults([panelQuery("Lost while held"), { 'instance="app"': 1 }]);
    await scrape(8);
    assertResolved();
  });

  scenario("a hung holder fires LockHeldTooLong", async ({ locks, scrape, assertFired, assertResolved, ageHolds }) => {
    ageHolds();
    await locks.election("led").campaign();
    const lock = await locks.acquire("hung");
    const work = () => locks.request("brief", () => {});
    await scrape(15, work);
    assertFired();
    await scrape(2, work);
    assertFired("LockHeldTooLong");
    await lock.release();
    await scrape(1);
    assertResolved();
  });

  scenario("one election without a leader fires NoLeader", async ({ locks, scrape, assertFired, assertResults }) => {
    await locks.election("led").campaign();
    await locks.acquire("blocked");
    locks
      .election("blocked")
      .campaign()
      .catch(() => {});
    await scrape(5);
    assertFired("NoLeader");
    assertResults([`count_values("leaders", ${panelQuery("Leaders")})`, { 'leaders="0"': 1, 'leaders="1"': 1 }]);
  });

  scenario("one failed run fires JobFailed", async ({ locks, scrape, assertFired, assertResolved, assertResults }) => {
    await assert.rejects(
      locks.oncePer("failing", "1d", () => Promise.reject(new Error("no report"))),
      /no report/,
    );
    await scrape(2);
    assertFired("JobFailed");
    assertResults([panelQuery("Job attempts"), { 'holdfast_job_outcome="failed"': 1 }]);
    await scrape(18);
    assertResolved();
  });

  scenario("one skipped run fires JobSkipped", async ({ locks, scrape, assertFired }) => {
    await locks.oncePer("hung", { period: "1d", runKey: "first" }, () =>
      locks.detach(() => locks.oncePer("hung", { period: "1d", runKey: "second" }, () => assert.fail())),
    );
    await scrape(2);
    assertFired("JobSkipped");
  });

  scenario("a stopped scheduler fires JobOverdue", async ({ locks, scrape, assertFired, assertResults, t }) => {
    await locks.oncePer("stopped", "1d", () => {});
    await scrape(5);
    assertFired();
    await locks.close();
    t.mock.method(systemClock, "wallMs", () => Date.now() + 4 * DAY_MS);
    await scrape(5);
    assertFired("JobOverdue");
    assertResults([`count(${panelQuery("Jobs overdue")} > 86400)`, { "": 1 }]);
  });

  if (!NETWORK_ENGINES.includes(engine)) return;
  for (const [state, begin, end] of [
    ["frozen", "freeze", "thaw"],
    ["stopped", "kill", "restart"],
  ]) {
    scenario(`a ${state} store fires LocksCannotBeReached`, async ({ locks, servers, scrape, assertFired, t }) => {
      await locks.request("up", () => {});
      await scrape(1);
      for (const server of servers) await server[begin]();
      t.after(() => Promise.all(servers.map((server) => server[end]())));
      await scrape(6, () => assert.rejects(locks.request("down", { waitMs: 100 }, () => {})));
      assertFired("LocksCannotBeReached");
    });
  }
}
