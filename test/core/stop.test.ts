/** The lock manager passes a `Stop` only to the lease engine's own `request`. Any other method needs a real signal. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LeaseEngine } from "../../src/core/lease/lease-engine.ts";
import { MemorySpace } from "../../src/engines/memory/space.ts";
import { MemoryStore } from "../../src/engines/memory/store.ts";
import { connect } from "../../src/index.ts";
import { Stop } from "../../src/runtime/stop.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { createWorld, track } from "./unreliable-store.ts";

test("a stop keeps its first reason, and so does its signal, whenever that is created", () => {
  for (const isSignalEarly of [true, false]) {
    const stop = new Stop();
    const early = isSignalEarly ? stop.signal : undefined;
    const heard = [];
    stop.listen(() => heard.push(stop.reason));
    stop.throwIfAborted();
    for (const reason of ["first", "second"]) stop.abort(reason);
    assert.deepEqual([heard, (early ?? stop.signal).reason], [["first"], "first"]);
    assert.throws(() => stop.throwIfAborted(), /first/);
  }
});

test("a removed listener is not called", () => {
  const stop = new Stop();
  stop.listen(() => assert.fail("called"))();
  stop.abort("reason");
});

test("a request on a lease engine creates no signal, even if it waits", async (t) => {
  const { clock, join } = createWorld();
  const { locks } = await join();
  const { mock } = t.mock.getter(Stop.prototype, "signal");
  const holder = await locks.acquire("a");
  const waiter = track(locks.request("a", { waitMs: 1_000, signal: new AbortController().signal }, () => {}));
  await clock.advance(100);
  await holder.release();
  await clock.settle();
  assert.deepEqual([waiter.status, mock.callCount()], ["resolved", 0]);
});

test("an override of request receives a real signal, which ends its wait", async () => {
  const signals = [];
  class Subclass extends LeaseEngine {
    override request(spec, signal) {
      signals.push(signal);
      return super.request(spec, signal);
    }
  }
  const clock = new ManualClock();
  const locks = await connect(new Subclass(new MemoryStore(new MemorySpace(), clock), clock));
  await locks.acquire("a");
  const waiter = track(locks.acquire("a", { waitMs: 100 }));
  await clock.advance(100);
  assert.ok(signals.every((signal) => signal instanceof AbortSignal));
  assert.deepEqual([waiter.status, signals.map(({ reason }) => reason)], ["LOCK_TIMEOUT", [undefined, waiter.value]]);
});

test("a method that is replaced after the first request receives a real signal too", async (t) => {
  const { engine, locks } = await createWorld().join();
  await locks.acquire("a");
  const { mock } = t.mock.method(engine, "request");
  await locks.acquire("b");
  assert.ok(mock.calls[0].arguments[1] instanceof AbortSignal);
});

test("a method that is replaced on the prototype receives a real signal too", async (t) => {
  const { mock } = t.mock.method(LeaseEngine.prototype, "request");
  const { locks } = await createWorld().join();
  await locks.acquire("a");
  assert.ok(mock.calls[0].arguments[1] instanceof AbortSignal);
});
