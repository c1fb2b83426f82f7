/** When a link makes its next attempt to connect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Link } from "../../../src/clients/redis/link.ts";
import { ManualClock } from "../../../src/testing/manual-clock.ts";

async function attemptsWithin(ms, ready) {
  const clock = new ManualClock();
  const attempts = [];
  const open = () => {
    attempts.push(clock.monotonicMs());
    return { ready, close() {} };
  };
  const link = new Link({ clock, openTimeoutMs: 100, open });
  link.wake();
  await clock.advance(ms);
  link.close();
  return attempts.slice(1).map((atMs, n) => atMs - attempts[n]);
}

test("an attempt that has timed out is followed by the next without a pause", async () => {
  const gaps = await attemptsWithin(5_000, () => new Promise(() => {}));
  assert.ok(gaps.length > 10 && Math.max(...gaps) < 110, String(gaps));
});

test("refused attempts back off to between half a second and one second", async () => {
  const gaps = await attemptsWithin(10_000, () => Promise.reject(new Error("refused")));
  assert.ok(gaps.at(-1) >= 500 && Math.max(...gaps) <= 1_000, String(gaps));
});

test("a pause fits into what remains of a lease that is twice the outage", async () => {
  const gaps = await attemptsWithin(10_000, () => Promise.reject(new Error("refused")));
  let outageMs = 0;
  for (const pauseMs of gaps) {
    assert.ok(outageMs < 250 || pauseMs < outageMs / 3, `${pauseMs} ms after ${outageMs} ms`);
    outageMs += pauseMs;
  }
  assert.ok(outageMs > 9_000);
});

test("attempts that bypass the pause do not lengthen it", async () => {
  const clock = new ManualClock();
  const ready = async () => {
    if (clock.monotonicMs() < recoveryMs) throw new Error("refused");
  };
  const recoveryMs = clock.monotonicMs() + 250;
  const link = new Link({ clock, openTimeoutMs: 100, open: () => ({ ready, onEnd() {}, close() {} }) });
  for (let n = 0; n < 40; n++) await assert.rejects(link.open());
  await clock.advance(250 + 250 / 3);
  assert.notEqual(link.current, undefined);
  link.close();
});

test("timeouts do not count toward the limit on attempts", async () => {
  const clock = new ManualClock();
  const connection = { ready: () => new Promise(() => {}), close() {} };
  let attempts = 0;
  const open = () => {
    attempts++;
    return connection;
  };
  const link = new Link({ clock, openTimeoutMs: 10, open });
  link.wake();
  await clock.advance(2_000);
  link.close();
  assert.ok(attempts > 190, `${attempts} attempts`);
});

test("an attempt that times out says why it was delayed", async () => {
  const clock = new ManualClock();
  const connection = { ready: () => new Promise(() => {}), close() {} };
  const link = new Link({ clock, openTimeoutMs: 100, open: () => connection, whyDelayed: () => "a promotion" });
  const failed = assert.rejects(link.open(), { message: "no connection within 100 ms: a promotion" });
  await Promise.all([failed, clock.advance(200)]);
  link.close();
});

test("a second outage starts with the same short pauses as the first", async () => {
  const clock = Object.assign(new ManualClock({ monotonicMs: 0 }), { random: () => 1 });
  const server = { isDown: false, attempts: [], reset: undefined };
  const ready = async () => {
    server.attempts.push(clock.monotonicMs());
    if (server.isDown) throw new Error("refused");
  };
  const onEnd = (listener) => (server.reset = listener);
  const link = new Link({ clock, openTimeoutMs: 100, open: () => ({ ready, onEnd, close() {} }) });
  await link.open();
  async function attemptsInOutage() {
    const beganMs = clock.monotonicMs();
    Object.assign(server, { isDown: true, attempts: [] }).reset(new Error("reset"));
    await clock.advance(10_000);
    server.isDown = false;
    await clock.advance(2_000);
    return server.attempts.slice(0, 4).map((atMs) => Math.round(atMs - beganMs));
  }
  for (const outage of ["first", "second"]) assert.deepEqual(await attemptsInOutage(), [0, 40, 80, 120], outage);
  link.close();
});
