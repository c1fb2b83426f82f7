/** Which attempts to connect are made, and which fail like the previous one. */
import assert from "node:assert/strict";
import { test } from "node:test";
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
  const repeat = async (times) => {
    for (let n = 0; n < times; n++) await call();
  };
  return { clock, server, call, repeat };
}

test("after a burst of failures there is one attempt every 100 ms, and other calls get its error", async () => {
  const { clock, call, repeat } = setUp();
  await repeat(100);
  await clock.advance(99);
  assert.equal(await call(), "refusal 51");
  await clock.advance(1);
  assert.deepEqual([await call(), await call()], ["refusal 52", "refusal 52"]);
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
