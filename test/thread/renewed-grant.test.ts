/** The lock thread's automatic renewal, when it becomes due during the renewal that a notification has started. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { deadlineMs } from "../../src/core/contract/lease.ts";
import { Alarms } from "../../src/runtime/alarms.ts";
import { RenewedGrant } from "../../src/thread/renewed-grant.ts";
import { createWorld } from "../core/unreliable-store.ts";

const SPEC = { name: "x", mode: "exclusive", limit: 1, ttlMs: 3_000, minHoldMs: 0, wait: false, steal: false };
const CLIENT = { clientId: "c", host: "a host", pid: 1 };

/** The main thread is blocked from the start. */
async function notified(maxBlockedMs) {
  const { clock, join } = createWorld();
  const { engine, link } = await join();
  const grant = await engine.request({ ...SPEC, client: CLIENT });
  const heartbeat = { atMs: clock.monotonicMs() };
  const rules = { engine, alarms: new Alarms(clock), heartbeat, maxBlockedMs, renews: true, isTransfer: false };
  const losses = [];
  const { shared } = new RenewedGrant(grant, rules, (reason) => losses.push(reason));
  await clock.advance(850);
  shared.take(clock.monotonicMs());
  link.latencyMs = 1_100;
  link.reconnect();
  return { clock, link, grant, shared, losses };
}

test("the lease is published as soon as that renewal is confirmed", async () => {
  const { clock, grant, shared, losses } = await notified(60_000);
  await clock.advance(1_100);
  assert.equal(deadlineMs(shared.read()), deadlineMs(grant.lease()));
  await clock.advance(6_000);
  assert.deepEqual(losses, []);
});

test("no further renewal is sent after maxBlockedMs", async () => {
  const { clock, link, losses } = await notified(1_100);
  await clock.advance(3_000);
  assert.deepEqual([link.calls.filter(([operation]) => operation === "renew").length, losses], [1, ["expired"]]);
});
