import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { memory } from "../../src/engines/memory/index.ts";
import { connect, EngineUnavailableError } from "../../src/index.ts";
import { sleep as sleepOn } from "../../src/runtime/clock.ts";
import { ManualClock } from "../../src/testing/index.ts";
import { createWorld } from "./unreliable-store.ts";

test("an AbortError that wraps the loss does not replace its diagnosis", async () => {
  const clock = new ManualClock();
  const locks = await connect(memory({ clock }));
  const work = locks.request("a", async ({ signal }) => {
    await clock.block(60_000);
    await sleep(1, undefined, { signal });
  });
  await assert.rejects(work, ({ code, cause }) => code === "LOCK_LOST" && /event loop blocked/.test(cause.message));
});

test("the failure of a renewal that a reconnect has started is the cause of the loss", async () => {
  const { clock, join } = createWorld();
  const { locks, link, store } = await join();
  const lock = await locks.acquire("a", { ttlMs: 3_000 });
  await clock.advance(850);
  const timeout = new EngineUnavailableError("no response");
  store.renew = async () => {
    await sleepOn(clock, 1_500);
    throw timeout;
  };
  link.reconnect();
  await clock.advance(3_000);
  assert.equal(lock.signal.reason.cause, timeout);
});
