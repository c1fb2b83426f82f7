/** Which attempts to connect are made, and which fail like the previous one. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { connect as connectTo } from "../../src/index.ts";
import { ReconnectLimit } from "../../src/runtime/reconnect-limit.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";

function setUp(counts?) {
  const clock = new ManualClock();
  const limit = new ReconnectLimit(clock, counts);
  const server = { attempts: 0, isRefusing: true };
  const connect = async () => {
    server.attempts++;
    if (server.isRefusing) throw new Error(`refusal ${server.attempts}`);
    return "connected";
  };
  const call = () => limit.attempt(connect).catch((error) => error.message);
  /** Starts the calls one after another, at one instant. */
  const repeat = async (times) => {
    for (let n = 0; n < times; n++) await Promise.race([call(), nextTurn()]);
  };
  return { clock, server, call, repeat };
}

test("after a burst of failures there is one attempt every 100 ms, and other calls get its error", async () => {
  const { clock, call, repeat } = setUp();
  await repeat(100);
  await clock.advance(99);
  const limited = call();
  await clock.advance(1);
  assert.deepEqual([await limited, await call()], ["refusal 51", "refusal 52"]);
  const next = call();
  await clock.advance(1);
  assert.equal(await next, "refusal 52");
});

test("a limited call waits for a timer, which keeps the process alive", async () => {
  const { clock, call, repeat } = setUp();
  await repeat(51);
  const limited = call();
  assert.deepEqual([await Promise.race([limited, nextTurn("pending")]), clock.keptAliveBy], ["pending", 1]);
  await clock.advance(1);
  assert.deepEqual([await limited, clock.keptAliveBy], ["refusal 51", 0]);
});

test("connect rejects with the error of a mock engine that has no clock", async () => {
  const open = () => Promise.reject(new Error("refused"));
  await assert.rejects(connectTo({ traits: {}, open, request() {}, async close() {} }), { message: "refused" });
  // An unhandled rejection would be reported by now.
  await nextTurn();
});

test("concurrent failures do not delay the recovery beyond 100 ms, and a success allows a new burst", async () => {
  const { clock, server, call, repeat } = setUp();
  await Promise.all(Array.from({ length: 500 }, call));
  server.isRefusing = false;
  await clock.advance(100);
  assert.equal(await call(), "connected");
  Object.assign(server, { attempts: 0, isRefusing: true });
  await repeat(100);
  assert.equal(server.attempts, 51);
});

test("ten failures per second are never limited", async () => {
  const { clock, server, call } = setUp();
  for (let n = 0; n < 200; n++) {
    await call();
    await clock.advance(100);
  }
  assert.equal(server.attempts, 200);
});

test("errors that do not count are never limited", async () => {
  const { server, repeat } = setUp(() => false);
  await repeat(200);
  assert.equal(server.attempts, 200);
});
