/** Unused connections are closed, by the client or by the server. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, pause } from "../../../engine-kit/expect.ts";
import { systemClock } from "../../../src/runtime/clock.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";
import { leaseRequest } from "../../engines/store-model.ts";
import { DRIVERS, openStore } from "./engines.ts";

const LONG = { ttlMs: 600_000, pendingTtlMs: 600_000 };

for (const [name, driver] of Object.entries(DRIVERS)) {
  async function setUp() {
    const server = await driver.server();
    const sessions = () => driver.sessions(server);
    const none = (step = async () => {}) =>
      eventually(20_000, "no session", async () => (await step(), (await sessions()).length === 0));
    await none();
    return { server, sessions, none };
  }

  test(`${name}: connections close after the idle timeout of the application's pool, and open again on demand`, async (t) => {
    const { server, none } = await setUp();
    const clock = Object.assign(new ManualClock(), { randomBytes: (size) => systemClock.randomBytes(size) });
    const { store } = await openStore(t, driver, { ...driver.connection(server.url, 100), clock });
    for (const _ of [1, 2]) {
      const request = leaseRequest(t.name);
      assert.equal((await store.request(request)).state, "held");
      await store.release(request.name, request.requestId, 0n);
      // Less than the default timeout in total.
      const untilMs = clock.monotonicMs() + 5_000;
      await none(async () => {
        if (clock.monotonicMs() < untilMs) await clock.advance(50);
      });
    }
    for (let step = 0; step < 10; step++) await Promise.all([clock.advance(500), pause(10)]);
    assert.deepEqual(await driver.sessions(server), [], "an idle client does not reconnect");
  });

  test(`${name}: a waiter and a holder keep the connections that they need`, async (t) => {
    const { server, sessions } = await setUp();
    const options = { ...driver.connection(server.url), idleTimeoutMs: 50 };
    const [holder, waiter] = [await openStore(t, driver, options), await openStore(t, driver, options)];
    const [held, waiting] = [leaseRequest(t.name, LONG), leaseRequest(t.name, LONG)];
    await holder.store.request(held);
    await waiter.store.request(waiting);
    // MySQL has a separate session for the wake-up.
    await eventually(
      20_000,
      "the needed sessions",
      async () => (await sessions()).length === (name === "mysql2" ? 3 : 2),
    );
    await pause(300);
    const before = await sessions();
    await pause(600);
    assert.deepEqual(new Set(await sessions()), new Set(before));
    await holder.store.release(held.name, held.requestId, 0n);
    await eventually(20_000, "the wake-up", () => waiter.granted.has(waiting.requestId));
  });

  test(`${name}: the server's idle timeout applies`, async (t) => {
    const { server, none } = await setUp();
    await driver.setIdleTimeout(server, 1);
    const { store } = await openStore(t, driver, { ...driver.connection(server.url), idleTimeoutMs: 0 });
    await driver.setIdleTimeout(server);
    const request = leaseRequest(t.name, { steal: true });
    await store.request(request);
    await store.release(request.name, request.requestId, 0n);
    await none();
    assert.equal((await store.request(leaseRequest(t.name))).state, "held");
  });
}

test("a URL gets the default idle timeout of ten seconds", async (t) => {
  for (const driver of [DRIVERS.mysql2, DRIVERS.pg]) {
    const server = await driver.server();
    const clock = new ManualClock();
    await openStore(t, driver, { url: server.url, clock });
    await clock.advance(9_999);
    assert.notDeepEqual(await driver.sessions(server), []);
    await clock.advance(1);
    await eventually(20_000, "no session", async () => (await driver.sessions(server)).length === 0);
  }
});
