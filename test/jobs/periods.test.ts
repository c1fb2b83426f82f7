/** Periods, time zones and retention, on the manual clock. */
import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { test } from "node:test";
import { memory } from "../../src/engines/memory/index.ts";
import { connect } from "../../src/index.ts";
import { ManualClock } from "../../src/testing/index.ts";

const HOUR = 3_600_000;

async function start(t, time, defaults = {}) {
  const clock = new ManualClock({ wallMs: Date.parse(time) });
  const locks = await connect(memory({ clock }), defaults);
  t.after(() => locks.close());
  return { clock, locks };
}

for (const [timeZone, from, hours] of [
  ["Europe/Berlin", "2026-03-28T00:00+01:00", [24, 23, 24]],
  ["Europe/Berlin", "2026-10-24T00:00+02:00", [24, 25, 24]],
  ["America/Havana", "2024-03-09T00:00-05:00", [24, 23, 24]], // midnight is skipped
  ["America/Havana", "2024-11-02T00:00-04:00", [24, 25, 24]], // midnight occurs twice
  ["Australia/Lord_Howe", "2026-10-03T00:00+10:30", [24, 23.5, 24]],
] as const) {
  test(`one run per local day in ${timeZone} from ${from}`, async (t) => {
    const { clock, locks } = await start(t, from);
    const lengths = [];
    for (let n = 0; n < 2 * 70; n++) {
      await locks.oncePer("job", { period: "1d", timeZone }, (_, { startMs, endMs }) => {
        assert.equal(startMs, clock.wallMs());
        lengths.push((endMs - startMs) / HOUR);
      });
      await clock.advance(HOUR / 2);
    }
    assert.deepEqual(lengths, hours);
  });
}

for (const [period, expected] of [
  ["1w", "01-26 02-02 02-09 02-16 02-23 03-02"],
  ["1mo", "01-01 02-01 03-01"],
]) {
  test(`daily attempts run a ${period} job once per calendar period`, async (t) => {
    const { clock, locks } = await start(t, "2026-01-31T03:00Z");
    const keys = [];
    for (let day = 0; day < 33; day++) {
      await locks.oncePer("job", period, (_, { key }) => keys.push(key.slice(5, 10)));
      await clock.advance(24 * HOUR);
    }
    assert.equal(keys.join(" "), expected);
  });
}

test("an early timer and a late host belong to the same period, despite a default minimum hold", async (t) => {
  const { clock, locks } = await start(t, "2026-01-01T11:59:59Z", { minHoldMs: HOUR });
  const seen = [];
  for (const stepMs of [0, 50_000, 11_000]) {
    await clock.advance(stepMs);
    const { status, period } = await locks.oncePer("job", "1m", () => {});
    seen.push(`${status} ${period.key.slice(11)}`);
  }
  assert.deepEqual(seen, ["ran 12:00:00", "done 12:00:00", "ran 12:01:00"]);
});

test("old records are deleted, and a period whose record may be gone does not run again", async (t) => {
  const { clock, locks } = await start(t, "2026-01-01T12:00Z");
  const at = clock.wallMs();
  await locks.oncePer("job", "1m", () => {});
  const count = async () => (await locks.query({ prefix: "holdfast:job:" })).held.length;
  assert.equal(await count(), 5);
  await clock.advance(25 * HOUR);
  assert.equal(await count(), 2, "only the history remains");
  await clock.advance(91 * 24 * HOUR);
  assert.deepEqual((await locks.query({ prefix: "holdfast:job:" })).held, []);
  await assert.rejects(locks.oncePer("job", { period: "1m", at }, assert.fail), /too long ago/);
});

test("every outcome is published", async (t) => {
  const { clock, locks } = await start(t, "2026-01-01T12:00Z");
  const outcomes = [];
  const listener = ({ outcome }) => outcomes.push(outcome);
  subscribe("holdfast:job", listener);
  t.after(() => unsubscribe("holdfast:job", listener));
  const attempt = (work = () => assert.fail("failed")) => locks.oncePer("job", "1m", work);
  await attempt(async () => {
    await attempt();
    await clock.advance(60_000);
    await attempt();
  });
  await assert.rejects(attempt(), /failed/);
  await attempt();
  assert.deepEqual(outcomes, ["running", "skipped", "ran", "failed", "failed"]);
});

test("invalid options are rejected and use up nothing", async (t) => {
  const { locks } = await start(t, "2026-01-01T12:00Z");
  const options = [{ timeZone: "Mars" }, { timezone: "UTC" }, { runKey: "" }, { at: new Date(NaN) }, { minHoldMs: 1 }];
  for (const given of ["32d", "60", "1M", 0, NaN, {}, ...options.map((each) => ({ period: "1d", ...each }))]) {
    await assert.rejects(locks.oncePer("job", given, assert.fail), { code: "CONFIG" });
  }
  await assert.rejects(locks.oncePer("job", { period: "1d", signal: AbortSignal.abort() }, assert.fail), {
    name: "AbortError",
  });
  assert.equal(await locks.jobStatus("job"), null);
});

for (const ending of ["closing", "handed-over", "evicted", "evicted while recording"]) {
  test(`with retryFailed the result agrees with the record: ${ending}`, async () => {
    const clock = new ManualClock();
    const engine = memory({ clock, name: ending });
    const [locks, other] = [await connect(engine), await connect(memory({ clock, name: ending }))];
    const options = { period: "1d", retryFailed: true };
    const run = locks.oncePer("job", options, async (lock) => {
      const evict = () => other.evict("job", lock.token, { graceMs: 0 }).then(() => clock.advance(10_000));
      if (ending === "handed-over") await lock.handOver({ ttlMs: 100 });
      else if (ending === "evicted") await evict();
      else if (ending === "closing") await closeSoon();
      else {
        const request = engine.request.bind(engine);
        engine.request = (spec) => evict().then(() => request(spec));
      }
    });
    // Bound here, because close() does not wait for the callback that calls it.
    const closeSoon = AsyncResource.bind(() => (void locks.close({ finishMs: 1_000 }), clock.advance(950)));
    const outcome = await run.then(
      ({ status }) => status,
      ({ reason }) => reason,
    );
    await clock.advance(1_000);
    const expected = ["closing", "evicted"].includes(ending) ? [ending, "due"] : ["ran", "done"];
    assert.deepEqual([outcome, (await other.jobStatus("job")).status], expected);
  });
}
