/** The round trips, commands and bytes of an uncontended lock, with default settings. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { locksOn, server } from "./stage.ts";

const LOCKS = 400;

/** Per lock, while `callers` acquire and release new names. */
async function costOf(t, callers) {
  const redis = await server(t);
  const locks = await locksOn(t, redis.url);
  let serial = 0;
  async function cycle(count) {
    for (let done = 0; done < count; done++) await locks.request(`order:${serial++}`, () => {});
  }
  // Loads the scripts.
  await cycle(1);
  await redis.command("CONFIG", "RESETSTAT");
  await Promise.all(Array.from({ length: callers }, () => cycle(LOCKS / callers)));
  const info = String(await redis.command("INFO", "stats", "commandstats"));
  const perLock = (pattern) => Number(pattern.exec(info)[1]) / LOCKS;
  return {
    roundTrips: perLock(/cmdstat_evalsha:calls=(\d+)/),
    commands: perLock(/total_commands_processed:(\d+)/),
    bytes: perLock(/total_net_input_bytes:(\d+)/),
  };
}

for (const { callers, limits } of [
  // Measured: 2, 8 and 490. The bytes include the host name.
  { callers: 1, limits: { roundTrips: 2.1, commands: 8.5, bytes: 600 } },
  // Measured: 0.11, 2.3 and 135. The size of a batch depends on how the replies arrive.
  { callers: 100, limits: { roundTrips: 0.3, commands: 3, bytes: 190 } },
]) {
  test(`the cost of a lock with ${callers} concurrent callers stays within its limits`, async (t) => {
    const cost = await costOf(t, callers);
    for (const [count, limit] of Object.entries(limits))
      assert.ok(cost[count] <= limit, `${count} per lock must be at most ${limit}; measured ${JSON.stringify(cost)}`);
  });
}
