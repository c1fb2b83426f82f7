/** The shipped dashboard, and the alerts that do not depend on the engine. */
import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { test } from "node:test";
import { connect } from "../../../src/index.ts";
import { createWorld } from "../../core/unreliable-store.ts";
import { panelQuery, startPrometheus } from "./prometheus.ts";

test("the request panels separate grants from refusals and timeouts", async (t) => {
  const { scrape, assertResults, assertFired } = await startPrometheus(t);
  const locks = await connect("memory:panels");
  t.after(() => locks.close());
  await locks.acquire("busy");
  await scrape(25, async () => {
    await locks.request("free", () => {});
    for (let n = 0; n < 3; n++) await locks.tryAcquire("busy");
    await assert.rejects(locks.acquire("busy", { waitMs: 1 }), { code: "LOCK_TIMEOUT" });
  });
  const perMinute = (query) => `round(60 * ${query})`;
  const buckets = /^histogram_quantile\([\d.]+, (.*)\)$/.exec(panelQuery("Time until granted"))[1];
  assertResults(
    [perMinute(`max(${buckets})`), { "": 1 }],
    [perMinute(panelQuery("Requests", "granted")), { "": 1 }],
    [perMinute(panelQuery("Requests", "busy")), { "": 3 }],
    [perMinute(panelQuery("Requests", "{{error_type}}")), { 'error_type="LOCK_TIMEOUT"': 1 }],
    [panelQuery("Waiting and held"), { 'holdfast_lock_state="held"': 1, 'holdfast_lock_state="pending"': 0 }],
  );
  assertFired("LockTimeouts");
});

test("a deadlock that is not ended by a rejection fires LockDeadlock", async (t) => {
  t.mock.method(process, "emitWarning", () => {});
  const { scrape, assertFired } = await startPrometheus(t);
  const locks = await connect("memory:deadlock");
  t.after(() => locks.close());
  const stop = new AbortController();
  const onDeadlock = () => stop.abort();
  subscribe("holdfast:deadlock", onDeadlock);
  t.after(() => unsubscribe("holdfast:deadlock", onDeadlock));
  await assert.rejects(locks.request("a", () => locks.acquire("a", { signal: stop.signal })));
  await scrape(2);
  assertFired("LockDeadlock");
});

test("a candidate between two attempts fires NoLeader during an outage", async (t) => {
  const { scrape, assertFired, assertResults } = await startPrometheus(t);
  const { clock, join } = createWorld();
  const { link, locks } = await join();
  const stop = new AbortController();
  link.isDown = true;
  const leading = locks.election("orphaned").lead(() => {}, { signal: stop.signal });
  await scrape(6, () => clock.advance(60_000));
  assertFired("LocksCannotBeReached", "NoLeader");
  stop.abort();
  await leading;
  await scrape(1);
  assertResults(["sum(holdfast_election_candidates)", { "": 0 }]);
});

test("closing the manager under a running callback is a loss", async (t) => {
  const { scrape, assertFired } = await startPrometheus(t, { lockNames: true });
  const locks = await connect("memory:closed");
  await assert.rejects(
    locks.request("work", () => locks.close()),
    { code: "LOCK_LOST" },
  );
  await scrape(2);
  assertFired("LockLost");
});
